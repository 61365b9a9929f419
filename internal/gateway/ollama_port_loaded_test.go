package gateway

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

func TestEachAttemptFromOllamasPortSparesTheKeepAliveOfAnUnguardedEngine(t *testing.T) {
	for _, c := range []struct {
		left         time.Duration
		fields, want string
	}{
		{dialect.Forever, `"keep_alive":0`, "no request"},
		{dialect.Forever, `"prompt":"Hi"`, ""},
		{dialect.Forever, `"prompt":"Hi","keep_alive":0`, "null"},
		{dialect.Forever, `"prompt":"Hi","keep_alive":1e30`, "null"},
		{dialect.Forever, `"prompt":"Hi","keep_alive":"soon"`, `"soon"`},
		{dialect.Forever, `"prompt":"Hi","keep_alive":"1h","options":{"num_ctx":8000}`, "-1"},
		{time.Minute, `"prompt":"Hi","keep_alive":"5m"`, "null"},
		{time.Minute, `"prompt":"Hi","keep_alive":"1h"`, `"1h"`},
	} {
		// The request fails on a and on b, which guards its pins, before it reaches c, which does not.
		nodes := testNodes("a", "b", "c")
		nodes[1].GuardsPins = true
		nodes[2].Loaded[0].ExpiresAt = time.Now().Add(c.left)
		got := "no request"
		h := gatewayOf(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
			if r.URL.Path != dialect.GenerateRoute {
				return respond(200, `{}`), nil
			}
			if isGuest := r.Header[guestHeader] != nil; isGuest != (node == "b") {
				t.Errorf("%s on node %s: got guest %t, want %t", c.fields, node, isGuest, !isGuest)
			}
			if node != "c" {
				return refusedDial(r)
			}
			body, _ := io.ReadAll(r.Body)
			got = gjson.GetBytes(body, "keep_alive").Raw
			return respond(200, `{"done":true}`+"\n"), nil
		})
		onPort := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			h.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), cluster.Caller{OnOllamaPort: true})))
		})

		do(onPort, "POST", dialect.GenerateRoute, `{"model":"m",`+c.fields+`}`)
		if got != c.want {
			t.Errorf("%s with %v left: got keep_alive %q, want %q", c.fields, c.left, got, c.want)
		}
	}
}
