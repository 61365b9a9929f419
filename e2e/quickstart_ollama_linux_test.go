package e2e

import (
	"bytes"
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"time"
)

// runPacedOllama runs a real Ollama behind a proxy on its usual port. While isSlow is set, the proxy delays each token, so that there is
// time to pull a plug. A model that was as slow by itself would keep a core busy.
func (c *household) runPacedOllama(isSlow *atomic.Bool) {
	const behind = "127.0.0.1:11500"
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: behind})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.Transport = &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return dialIn(ctx, c.pid, network, addr)
	}}
	pace := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/chat" {
			w = tokenPacer{w, isSlow}
		}
		proxy.ServeHTTP(w, r)
	}

	server := &http.Server{Handler: readFirst(http.HandlerFunc(pace))}
	listener := listenIn(c.t, c.pid, "127.0.0.1:11434")
	go func() { _ = server.Serve(listener) }()
	c.t.Cleanup(func() { server.Close() })

	c.runOllama("OLLAMA_HOST=" + behind)
}

// tokenPacer writes a stream line by line.
type tokenPacer struct {
	http.ResponseWriter
	isSlow *atomic.Bool
}

func (w tokenPacer) Write(data []byte) (int, error) {
	for line := range bytes.Lines(data) {
		if w.isSlow.Load() {
			time.Sleep(200 * time.Millisecond)
		}
		if _, err := w.ResponseWriter.Write(line); err != nil {
			return 0, err
		}
		if err := http.NewResponseController(w.ResponseWriter).Flush(); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}
