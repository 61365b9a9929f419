package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// connectedEngine is an engine behind a connection, whose halves can be closed one by one.
type connectedEngine struct{ *http.Transport }

func (e connectedEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	r.URL.Scheme = "http"
	r.URL.Host = "127.0.0.1:11434"
	return e.Transport.RoundTrip(r)
}

func serveInMemory(t *testing.T, h http.Handler) connectedEngine {
	host := memnet.New().AddHost("pc")
	listener, err := host.Listen("tcp", "127.0.0.1:11434")
	if err != nil {
		t.Fatal(err)
	}

	server := &http.Server{Handler: h}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return connectedEngine{&http.Transport{DialContext: host.Dial, DisableKeepAlives: true}}
}

func TestAKeptTagGoesOnlyIfTheCancelledPullHasSurelyEnded(t *testing.T) {
	say := func(record string) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { fmt.Fprintln(w, record) }
	}
	for name, tc := range map[string]struct {
		afterCancel func(http.ResponseWriter)
		wantsTag    bool
	}{
		"Ollama reports the cancellation":    {afterCancel: say(`{"error":"context canceled"}`)},
		"the response ends in the download":  {afterCancel: say(`{"digest":"sha256:a","total":9,"completed":2}`)},
		"it ends as the manifest is written": {afterCancel: say(`{"status":"writing manifest"}`), wantsTag: true},
		"Ollama goes on verifying":           {afterCancel: func(http.ResponseWriter) { time.Sleep(time.Minute) }, wantsTag: true},
		"the connection breaks":              {afterCancel: func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, wantsTag: true},
	} {
		t.Run(name, func(t *testing.T) {
			var isDeleted atomic.Bool
			mux := http.NewServeMux()
			mux.HandleFunc("/api/delete", func(http.ResponseWriter, *http.Request) { isDeleted.Store(true) })
			mux.HandleFunc("/api/tags", func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, `{"models":[{"name":"example.com/a/m:1"},{"name":"example.com/a/m:kept"}]}`)
			})
			mux.HandleFunc("/api/pull", func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				fmt.Fprintln(w, `{"digest":"sha256:a","total":9,"completed":1}`)
				w.(http.Flusher).Flush()
				<-r.Context().Done()
				tc.afterCancel(w)
			})

			synctest.Test(t, func(t *testing.T) {
				installer := New(Deps{Engine: serveInMemory(t, mux)})
				model := manifest.Name{Host: "example.com", Namespace: "a", Model: "m", Tag: "1"}
				kept := manifest.Name{Host: "example.com", Namespace: "a", Model: "m", Tag: "kept"}

				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				err := installer.PullOwn(ctx, Own{Name: model, From: model, Patience: time.Minute}, func([]byte) { cancel() })
				if !errors.Is(err, context.Canceled) {
					t.Errorf("got %v, want the cancellation", err)
				}

				err = installer.UndoKeep(t.Context(), model, kept)
				if hasTag := !isDeleted.Load(); hasTag != tc.wantsTag {
					t.Errorf("the tag stays: %t (%v), want %t", hasTag, err, tc.wantsTag)
				}

				// The handler must end before the bubble does.
				time.Sleep(time.Minute)
			})
		})
	}
}
