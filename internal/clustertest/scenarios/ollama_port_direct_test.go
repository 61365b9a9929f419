package scenarios

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// withDirectRoutes adds routes to an engine that repeat their request, and end only after the node's timeouts.
func withDirectRoutes(engine http.Handler) http.Handler {
	echo := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "websocket" && r.Header.Get("Connection") == "Upgrade" {
			w.WriteHeader(http.StatusUpgradeRequired)
			return
		}
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintln(w, r.Header.Get("Authorization"), r.Header.Get("Content-Encoding"), string(body))
		w.(http.Flusher).Flush()
		time.Sleep(70 * time.Second)
		fmt.Fprint(w, "end")
	}
	mux := http.NewServeMux()
	mux.Handle("/", engine)
	mux.HandleFunc("/api/codex/", echo)
	mux.HandleFunc("/metrics", echo)
	return mux
}

func TestOllamasLoopbackRoutesAreOnlyForThisMachineOnItsPort(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Add(func(s *clustertest.Setup) {
			s.Config.API.OllamaListen = "0.0.0.0:11400"
			s.WrapEngine = withDirectRoutes
		})
		other := addWithPort(t, c, func(*clustertest.Setup) {}).node
		const local, codex = "http://127.0.0.1:11400", "/api/codex/v1/responses"
		outside := pc.URLFromOutside()
		outside = outside[:strings.LastIndex(outside, ":")] + ":11400"

		for _, tc := range []struct {
			from               *clustertest.Node
			url, header, value string
			want               int
		}{
			{pc, local + codex, "Origin", "app://chat", 200},
			{pc, local + codex, "Upgrade", "websocket", 426},
			{pc, local + codex, "Origin", "https://foreign.example", 403},
			{other, local + codex, "Host", "foreign.example", 403},
			{other, outside + codex, "X-Forwarded-For", "127.0.0.1", 403},
			{other, outside + "/api//%63odex/v1/responses", "Accept", "*/*", 403},
			{other, outside + "/metrics", "Accept", "*/*", 200},
			{pc, pc.URL() + codex, "Authorization", "Bearer " + pc.Secret(), 404},
		} {
			request, _ := http.NewRequest("POST", tc.url, strings.NewReader("packed"))
			if tc.header == "Upgrade" {
				request, _ = http.NewRequest("GET", tc.url, nil)
			}
			request.Header = http.Header{"Authorization": {"Bearer mine"}, "Content-Encoding": {"zstd"}, "Connection": {"Upgrade"}}
			request.Header.Set(tc.header, tc.value)
			request.Host = request.Header.Get("Host")
			began := time.Now()
			response, err := tc.from.HTTP().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); response.StatusCode != tc.want || took > time.Second {
				t.Errorf("%s with %s: got status %d after %v, want %d at once", tc.url, tc.header, response.StatusCode, took, tc.want)
			}

			body, _ := io.ReadAll(response.Body)
			response.Body.Close()
			if want := "Bearer mine zstd packed\nend"; tc.want == 200 && string(body) != want {
				t.Errorf("%s: got %q, want %q", tc.url, body, want)
			}
		}
	})
}
