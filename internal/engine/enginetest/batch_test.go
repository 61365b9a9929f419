package enginetest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestsShareOneBatch(t *testing.T) {
	// A request sends its prompt after a delay. The first of its tokens takes no time.
	type request struct {
		delay                time.Duration
		promptTokens, tokens int
	}
	for name, row := range map[string]struct {
		first  request
		others []request
		want   time.Duration // for the first request
	}{
		"a stream alone": {first: request{0, 1, 101}, want: 10 * time.Second},
		"four streams take twice as long": {
			first:  request{0, 1, 101},
			others: []request{{0, 1, 200}, {0, 1, 200}, {0, 1, 200}},
			want:   20 * time.Second,
		},
		"a prompt waits for the one before": {
			first:  request{time.Second, 2 * stepTokens, 1},
			others: []request{{0, 4 * stepTokens, 1}},
			want:   5 * time.Second,
		},
		"a prefill holds up a stream": {
			first:  request{0, 1, 101},
			others: []request{{time.Second, 4 * stepTokens, 1}},
			want:   13600 * time.Millisecond,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := start(t, Config{Slots: 4, Contention: 0.5, Prefill: stepTokens, TokenGap: 100 * time.Millisecond})
			defer stop()

			send := func(q request) time.Duration {
				time.Sleep(q.delay)
				const body = `{"model":"m","raw":true,"prompt":%q,"options":{"num_predict":%d}}`
				prompt := strings.Repeat(fmt.Sprint(" ", q.promptTokens), q.promptTokens)
				return took(func() { r.post("/api/generate", fmt.Sprintf(body, prompt, q.tokens)) })
			}
			var others sync.WaitGroup
			defer others.Wait()
			for _, q := range row.others {
				others.Go(func() { send(q) })
			}

			if got := send(row.first); (got - row.want).Abs() > 150*time.Millisecond {
				t.Errorf("%s: got %v, want about %v", name, got, row.want)
			}
		})
	}
}
