package gateway

import (
	"bytes"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestRequestsAreListedWhileTheyCome(t *testing.T) {
	h := newTestCluster(t, 1, nil, nil)
	var coming sync.WaitGroup
	for i := range 4 {
		path := [...]string{"/api/generate", "/api/v1/schedule/explain"}[i%2]
		coming.Go(func() {
			for range 50 {
				r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, h.url+path, strings.NewReader(`{"model":"m","prompt":"x","options":{"num_predict":2}}`))
				if err != nil {
					t.Error(err)
					return
				}
				r.Header.Set("X-Priority", "high")
				resp, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Error(err)
					return
				}
				_ = resp.Body.Close()
			}
		})
	}
	all := make(chan struct{})
	go func() { coming.Wait(); close(all) }()
	for {
		for _, r := range h.gateway.Requests(true) {
			if r.Priority != "high" { // the race detector has its own opinion
				t.Fatalf("listed as %+v", r)
			}
		}
		select {
		case <-all:
			return
		default:
		}
	}
}

func TestFinishedRequestsTellWhoAskedAndHowTheyWent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Length, c.TokenGap, c.Prefill = 40, time.Millisecond, 500 })
		var log bytes.Buffer
		h.gateway.deps.Log, h.gateway.deps.LogRequests = slog.New(slog.NewTextHandler(&log, nil)), true
		mux := http.NewServeMux()
		h.gateway.Register(mux)
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 17})
		do(mux, "POST", "/api/generate", `{"model":"m","prompt":"secret"}`)
		do(mux, "POST", "/api/generate", `{"model":"\u001b\n`+strings.Repeat("x", 1000)+`"}`)
		do(mux, "GET", "/api/tags", "")
		list := h.gateway.Requests(true)
		if len(list) != 2 {
			t.Fatalf("listed are %+v, want the two prompts", list)
		}
		r := list[0]
		if r.State != api.RequestDone || r.Status != 200 || r.Model != "m" || r.Node != "b" || r.FailedNode != "a" || r.Resumes != 1 || r.Resumed != 17 || r.Pieces != 40 ||
			r.Caller != "192.0.2.1" || r.First <= 0 || r.Took <= r.First || r.Why != "resumed here after the stream from another node was interrupted (reset)" {
			t.Errorf("listed as %+v", r)
		}
		if r := list[1]; r.State != api.RequestFailed || r.Status != 400 || r.Model != "??"+strings.Repeat("x", 198) {
			t.Errorf("a request with a bad name is listed as %+v", r)
		}
		if lines := regexp.MustCompile(`(?m)^.*msg=request .*$`).FindAllString(log.String(), -1); len(lines) != 2 ||
			!regexp.MustCompile(`level=INFO .* model=m caller=192.0.2.1 node=a status=200 .* waited=\S+ first=\S+ took=`).MatchString(lines[0]) || strings.Contains(log.String(), "secret") {
			t.Errorf("logged:\n%s", &log)
		}
		if now := h.gateway.Requests(false); len(now) != 0 {
			t.Errorf("finished ones are listed as present: %+v", now)
		}
	})
}

func TestOnlyTheLastFinishedRequestsAreRemembered(t *testing.T) {
	var r recent
	for i := range keptRequests + 3 {
		r.add(api.Request{Pieces: int64(i)})
	}
	least := int64(keptRequests)
	for _, one := range r.all() {
		least = min(least, one.Pieces)
	}
	if n := len(r.all()); n != keptRequests || least != 3 {
		t.Errorf("%d are remembered, the oldest is number %d", n, least)
	}
}
