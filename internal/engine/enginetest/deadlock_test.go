package enginetest

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestAKeepAliveBlocksAllLoadsEvenIfTheWaitingOneWasCancelled(t *testing.T) {
	for _, row := range []struct {
		field     string
		wait      time.Duration
		deadlocks int
	}{
		{"", 0, 0},
		{`,"keep_alive":"1h"`, time.Hour, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := start(t, Config{FirstToken: time.Minute})
			defer stop()
			go r.post("/api/generate", `{"model":"m","prompt":"x"}`)
			synctest.Wait()

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if status, _, err := r.read(ctx, http.MethodPost, "/api/generate", `{"model":"m","prompt":"x","options":{"num_ctx":99}}`); err == nil {
				t.Fatalf("the reload of a busy model: got status %d, want a timeout", status)
			}
			synctest.Wait()
			r.post("/api/generate", `{"model":"m","prompt":"x"`+row.field+`}`)

			wait := took(func() { r.post("/api/generate", `{"model":"tools"}`) })
			deadlocks := r.Deadlocks()
			if wait != row.wait || len(deadlocks) != row.deadlocks {
				t.Errorf("with %q: got a wait of %v and the deadlocks %+v, want %v and %d", row.field, wait, deadlocks, row.wait, row.deadlocks)
			}
			for _, d := range deadlocks {
				if !d.Ended.Equal(time.Now()) || !d.IsReload {
					t.Errorf("got %+v, want the deadlock of a reload that has just ended", d)
				}
			}
		})
	}
}
