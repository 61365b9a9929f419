package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFaultBreaksAStreamOfAnyRouteAfterWholeRecords(t *testing.T) {
	const failedCompletion = `"code":null}}` + "\n\ndata: [DONE]"
	r, stop := start(t, Config{})
	defer stop()
	for _, route := range []struct{ path, body, token, end, died string }{
		{"/api/generate", `"prompt":"x","options":{"num_predict":6}`, `"response":" `, `"done":true`, `{"error":"model runner has`},
		{"/api/chat", `"messages":[{"role":"user","content":"x"}],"options":{"num_predict":6}`, `"content":" `, `"done":true`, `{"error":"model runner has`},
		{"/v1/chat/completions", `"messages":[{"role":"user","content":"x"}],"max_tokens":6`, `"content":" `, `"finish_reason":"length"`, failedCompletion},
		{"/v1/completions", `"prompt":"x","max_tokens":6`, `"text":" `, `"finish_reason":"length"`, failedCompletion},
		{"/v1/messages", `"messages":[{"role":"user","content":"x"}],"max_tokens":6`, `"text":" `, "message_stop", "event: error"},
		{"/v1/responses", `"input":"x","max_output_tokens":6`, `"delta":" `, "response.incomplete", "event: response.failed"},
	} {
		body := `{"model":"m","stream":true,` + route.body + `}`
		for _, row := range []struct {
			fault  Fault
			status int // 0: the connection breaks before it
			broken bool
			tokens int
			holds  string
		}{
			{Fault{}, 200, false, 6, route.end},
			{Fault{Kind: FaultReset}, 0, true, 0, ""},
			{Fault{Kind: FaultReset, After: 3}, 200, true, 3, ""},
			{Fault{Kind: FaultTruncate, After: 6}, 200, false, 6, ""},
			{Fault{Kind: FaultGarbage, After: 3}, 200, false, 3, "\x00\xff"},
			{Fault{Kind: FaultError500, After: 3}, 200, false, 3, route.died},
			{Fault{Kind: FaultError500}, 500, false, 0, "model runner has"},
			{Fault{Kind: FaultBusy}, 503, false, 0, "server busy"},
			{Fault{Kind: FaultRefuse}, 0, true, 0, ""},
		} {
			r.SetFault(row.fault)
			status, text, err := r.read(t.Context(), "POST", route.path, body)
			if status != row.status || (err != nil) != row.broken || strings.Count(text, route.token) != row.tokens || !strings.Contains(text, row.holds) {
				t.Errorf("%s with %+v: %d %v\n%s", route.path, row.fault, status, err, text)
			}
			if row.fault.Kind != "" && strings.Contains(text, route.end) {
				t.Errorf("%s with %+v has its end:\n%s", route.path, row.fault, text)
			}
		}
		r.SetFault(Fault{})
	}
	if s := r.Stats(); s.InFlight != 0 || s.Faulted != 6*7 {
		t.Errorf("%+v", s)
	}
}

func TestARunnerCanDieInTheMiddleOfEmbeddings(t *testing.T) {
	r, stop := start(t, Config{})
	defer stop()
	r.SetFault(Fault{Kind: FaultError500, After: 1})
	for _, path := range []string{"/api/embed", "/v1/embeddings"} {
		_, text, err := r.read(t.Context(), "POST", path, `{"model":"m","input":"x"}`)
		if err != nil || !strings.Contains(text, runnerDied) {
			t.Errorf("%s: %v: %s", path, err, text)
		}
	}
}

func TestAFaultIsSetOverHTTPForAPath(t *testing.T) {
	r, stop := start(t, Config{})
	defer stop()
	r.post("/_fault", `{"kind":"busy","delay":"3s","path":"/api/tags"}`)
	for path, want := range map[string]int{"/api/tags": 503, "/api/version": 200} {
		if status, text, err := r.read(t.Context(), "GET", path, ""); status != want {
			t.Errorf("%s: %d %s %v", path, status, text, err)
		}
	}
	r.post("/_fault", `{"kind":"none"}`)
	if status, _, _ := r.read(t.Context(), "GET", "/api/tags", ""); status != 200 {
		t.Errorf("after the fault: %d", status)
	}
}

func TestAFrozenStreamKeepsItsSlotUntilTheFaultIsClearedOrTheClientLeaves(t *testing.T) {
	for _, after := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := start(t, Config{TokenGap: time.Millisecond})
			defer stop()
			r.SetFault(Fault{Kind: FaultFreeze, After: after})
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			const body = `{"model":"m","prompt":"x","options":{"num_predict":6}}`
			if _, text, err := r.read(ctx, "POST", "/api/generate", body); !errors.Is(err, context.DeadlineExceeded) || strings.Count(text, "\n") != after {
				t.Errorf("%q %v", text, err)
			}
			synctest.Wait()
			if s := r.Stats(); s.InFlight != 0 || s.Cancelled != 1 {
				t.Errorf("after the client left: %+v", s)
			}
			said := make(chan string)
			go func() { said <- r.post("/api/generate", body) }()
			time.Sleep(time.Hour)
			if s := r.Stats(); s.InFlight != 1 {
				t.Errorf("while it is frozen: %+v", s)
			}
			r.SetFault(Fault{})
			if text := <-said; strings.Count(text, "\n") != 7 {
				t.Errorf("after the fault: %s", text)
			}
		})
	}
}

func TestSlowTokensAndRepeatedEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := start(t, Config{})
		defer stop()
		body := fmt.Sprintf(`{"model":"m","prompt":"x","options":{"num_predict":%d}}`, 5)
		r.SetFault(Fault{Kind: FaultSlow, Delay: time.Second})
		if d := took(func() { r.post("/api/generate", body) }); d != 5*time.Second {
			t.Errorf("five slow tokens took %v", d)
		}
		r.SetFault(Fault{Kind: FaultTwice})
		if text := r.post("/api/generate", body); strings.Count(text, `"done":true`) != 2 {
			t.Errorf("twice: %s", text)
		}
	})
}
