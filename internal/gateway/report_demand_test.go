package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestDemandIsTheMeanOfTheRequestsForAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, mux := testNodes("a"), http.NewServeMux()
		g := newGateway(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		})
		g.Register(mux)
		go g.Run(t.Context())
		ctx, leave := context.WithCancel(t.Context())
		for _, model := range []string{"m", "M:latest", "library/m", "n", "unknown"} {
			body := strings.NewReader(`{"model":"` + model + `","prompt":"x"}`)
			go mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/api/generate", body))
		}
		after := func(wait time.Duration, want ...cluster.Demand) {
			t.Helper()
			time.Sleep(wait)
			synctest.Wait()
			if diff := cmp.Diff(want, g.Demand()); diff != "" {
				t.Errorf("after %v: %s", wait, diff)
			}
		}
		after(demandMemory, cluster.Demand{Name: "m:latest", Busy: 2}, cluster.Demand{Name: "n:latest", Busy: 0.5}) // 63 % of 3 and 1
		after(2*time.Minute, cluster.Demand{Name: "m:latest", Busy: 3}, cluster.Demand{Name: "n:latest", Busy: 1})
		leave()
		after(90 * time.Second)
	})
}
