package gateway

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func lastLine(stream string) gjson.Result {
	stream = strings.TrimSpace(stream)
	return gjson.Parse(stream[strings.LastIndex(stream, "\n")+1:])
}

func TestAResumedResponseHasItsContext(t *testing.T) {
	for name, tc := range map[string]struct {
		more  string
		after int
	}{
		"a first prompt":             {`"stream":true`, 5},
		"without streaming":          {`"stream":false`, 5},
		"at the token limit":         {`"options":{"num_predict":20}`, 20},
		"at the limit, with context": {`"context":[1],"options":{"num_predict":20}`, 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Length, c.ReturnsContext = 40, true })
				body := bodyFor("/api/generate", "m", "tell me", tc.more)
				_, whole := h.ask(t, "/api/generate", body)

				h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: tc.after})
				_, resumed := h.ask(t, "/api/generate", body)
				const fields = "[context,done_reason,prompt_eval_count,eval_count]"
				got, want := lastLine(resumed).Get(fields).Raw, lastLine(whole).Get(fields).Raw
				if got != want || h.engines[0].Stats().Faulted == 0 {
					t.Errorf("got %s after %d faults, want %s after one", got, h.engines[0].Stats().Faulted, want)
				}
			})
		})
	}
}

func TestAMissingContextIsAnErrorOnlyIfTheRequestHadOne(t *testing.T) {
	for more, fails := range map[string]bool{`"stream":true`: false, `"context":[]`: false, `"context":[1]`: true} {
		synctest.Test(t, func(t *testing.T) {
			h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 40 })
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
			_, text := h.ask(t, "/api/generate", bodyFor("/api/generate", "m", "tell me", more))

			last := lastLine(text)
			if strings.HasPrefix(last.Get("error").Str, "502 server error") != fails || last.Get("done").Bool() == fails {
				t.Errorf("with %s, got %s, want the error that agents retry: %t", more, last, fails)
			}
		})
	}
}
