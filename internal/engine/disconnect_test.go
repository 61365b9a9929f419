package engine

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// ollamaStream passes tokens on as Ollama does: one goroutine generates, and holds the model's slot meanwhile. The handler
// writes, and returns without draining the channel when it learns that the client has closed the connection.
type ollamaStream struct {
	tokenGap, writeGap time.Duration
	slotFreed          chan time.Time
	testEnded          <-chan struct{}
	openingEvents      int // that it writes for the first token, as on /v1/responses
}

func (o *ollamaStream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	tokens := make(chan string)
	go o.generate(r.Context(), tokens)
	//lint:ignore SA1019 gin's Stream uses it
	clientGone := w.(http.CloseNotifier).CloseNotify()
	for {
		select {
		case <-clientGone:
			return
		default:
		}
		token, ok := <-tokens
		if !ok {
			return
		}
		events := append(slices.Repeat([]string{"event: response.created\n"}, o.openingEvents), token)
		o.openingEvents = 0
		for _, event := range events {
			if _, err := io.WriteString(w, event); err != nil {
				return
			}
			w.(http.Flusher).Flush()
			time.Sleep(o.writeGap)
		}
	}
}

func (o *ollamaStream) generate(ctx context.Context, tokens chan<- string) {
	defer close(tokens)
	for ctx.Err() == nil {
		select {
		case tokens <- "event: response.output_text.delta\n":
		case <-o.testEnded:
			return
		}
		select {
		case <-time.After(o.tokenGap):
		case <-ctx.Done():
		}
	}
	o.slotFreed <- time.Now()
}

func TestAnOllamaFreesItsSlotWhenWeDisconnect(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		tokenGap, writeGap time.Duration
		unread             time.Duration // how long nobody has read before Close
		within             time.Duration
		openingEvents      int
	}{
		"a silent engine":                    {tokenGap: time.Minute, within: maxTokenGap},
		"an engine that has long been so":    {tokenGap: time.Minute, unread: time.Second, within: bufferedRead},
		"pauses between the tokens":          {tokenGap: 20 * ms, within: 80 * ms},
		"a busy machine that lags behind":    {tokenGap: ms, writeGap: 7 * ms, within: 28 * ms},
		"several events for the first token": {tokenGap: ms, writeGap: 7 * ms, openingEvents: 5, within: 63 * ms},
		"tokens that nobody has read so far": {tokenGap: ms, writeGap: 7 * ms, unread: 2 * time.Second, within: 28 * ms},
	} {
		for _, pendingRead := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ollama := &ollamaStream{c.tokenGap, c.writeGap, make(chan time.Time, 1), t.Context().Done(), c.openingEvents}
					conn := startStream(t, ollama)
					if pendingRead {
						go io.Copy(io.Discard, conn)
					}
					time.Sleep(c.unread)
					synctest.Wait()

					closed := time.Now()
					if err := errors.Join(conn.Close(), conn.Close()); err != nil {
						t.Fatal(err)
					}
					if n, err := conn.Read(make([]byte, 10)); n > 0 || err == nil {
						t.Errorf("a Read after Close returned %d bytes, %v", n, err)
					}
					time.Sleep(2 * time.Minute)
					select {
					case freed := <-ollama.slotFreed:
						if took := freed.Sub(closed); took > c.within {
							t.Errorf("the slot was freed after %v, want %v at most", took, c.within)
						}
					default:
						t.Error("the slot is never freed")
					}
				})
			})
		}
	}
}

// startStream returns a connection that has received the first token.
func startStream(t *testing.T, ollama http.Handler) *politeConn {
	listener, dial := memnet.Endpoint(11434)
	server := &http.Server{Handler: ollama}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	raw, err := dial(t.Context(), "tcp", "")
	if err != nil {
		t.Fatal(err)
	}
	conn := newPoliteConn(raw)
	if _, err := io.WriteString(conn, "POST /api/generate HTTP/1.1\r\nHost: ollama\r\nContent-Length: 2\r\n\r\n{}"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 4096)); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestARequestThatEndsInMidStreamDoesNotHangAnOllama(t *testing.T) {
	for _, cancels := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			e, host := inMemory(t)
			ollama := &ollamaStream{time.Millisecond, 7 * time.Millisecond, make(chan time.Time, 1), t.Context().Done(), 0}
			serveOllama(t, host, &http.Server{Handler: ollama})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			r, err := http.NewRequestWithContext(ctx, http.MethodPost, "/api/generate", strings.NewReader("{}"))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := e.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()

			time.Sleep(time.Second)
			if cancels {
				cancel()
			} else {
				resp.Body.Close()
			}
			time.Sleep(40 * time.Millisecond)
			if len(ollama.slotFreed) == 0 {
				t.Errorf("the slot is not free; the request was cancelled: %v", cancels)
			}
		})
	}
}
