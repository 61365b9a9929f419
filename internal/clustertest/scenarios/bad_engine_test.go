package scenarios

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

const garbage = "\x00\xff\xfe}{]<html>\x7f\nNaN;;\n\n\x00"

// mostRead is how much of an endless line an engine can send: the limit of one record, and what the buffers on its way hold.
const mostRead = 16 << 20

// terminals has for each route what the last record of a whole stream contains.
var terminals = map[string]string{
	"/api/generate":        `"done":true`,
	"/api/chat":            `"done":true`,
	"/v1/chat/completions": "data: [DONE]",
	"/v1/completions":      "data: [DONE]",
	"/v1/responses":        "event: response.incomplete", // the prompts have a limit
	"/v1/messages":         "event: message_stop",
}

// spoiler writes a bad response instead of the records of a good one.
type spoiler func(w http.ResponseWriter, records []string)

// badEngine is an engine that spoils its responses to prompts.
type badEngine struct {
	mu      sync.Mutex
	spoil   spoiler
	records []string // of the last response, before it was spoiled
	writing int      // responses under way
}

func (e *badEngine) wrap(good http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(clienttest.Routes, r.URL.Path) {
			good.ServeHTTP(w, r)
			return
		}
		recorded := httptest.NewRecorder()
		good.ServeHTTP(recorded, r)
		w.Header().Set("Content-Type", recorded.Header().Get("Content-Type"))
		records := splitRecords(recorded.Body.String())
		e.mu.Lock()
		spoil := e.spoil
		e.records = records
		e.writing++
		e.mu.Unlock()
		defer func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.writing--
		}()
		spoil(w, records)
	})
}

// splitRecords cuts a stream after each record: a line, or an event with its empty line.
func splitRecords(text string) []string {
	end := "\n"
	if strings.Contains(text, "\n\n") {
		end = "\n\n"
	}
	records := strings.SplitAfter(text, end)
	return records[:len(records)-1] // nothing follows the last end
}

// flush sends the header, and then each of the pieces at once.
func flush(w http.ResponseWriter, pieces ...string) {
	_ = http.NewResponseController(w).Flush() // whoever asked may have left
	for _, piece := range pieces {
		_, _ = io.WriteString(w, piece)
		_ = http.NewResponseController(w).Flush()
	}
}

// endlessLine writes until the node stops reading. It fails the test if the node reads more than it may keep.
func endlessLine(t *testing.T, w http.ResponseWriter) {
	piece := bytes.Repeat([]byte("x"), 64<<10)
	for sent := 0; sent < mostRead; sent += len(piece) {
		if _, err := w.Write(piece); err != nil {
			return
		}
	}
	t.Errorf("a node has read %d bytes of one line", mostRead)
}

// spoiled is a request to a badEngine, and its result.
type spoiled struct {
	name, path string
	records    []string // before they were spoiled
	logged     string   // by the entry node, meanwhile
	clustertest.Response
}

// badCluster has two nodes that accept requests: culprit has a badEngine, and the other one has no model.
type badCluster struct {
	*clustertest.Cluster
	t      *testing.T
	engine badEngine
}

func startBadCluster(t *testing.T, c *clustertest.Cluster, opts ...clustertest.Option) *badCluster {
	b := &badCluster{Cluster: c, t: t}
	culprit := func(s *clustertest.Setup) { s.Config.Node.Name, s.WrapEngine = "culprit", b.engine.wrap }
	c.Start(2, append(opts, slots(64), clustertest.Only("a", culprit), clustertest.Only("b", clustertest.Models()))...)
	return b
}

// try asks for each route at each node, and calls check with the result. Afterwards no goroutine or request may be left.
func (b *badCluster) try(name string, stream bool, spoil spoiler, check func(spoiled)) {
	b.engine.mu.Lock()
	b.engine.spoil = spoil
	b.engine.mu.Unlock()
	before := goroutines()
	for _, entry := range b.Nodes() {
		for _, path := range clienttest.Routes {
			s, logged := spoiled{name: fmt.Sprintf("%s: %s%s", name, entry.Name, path), path: path}, len(entry.Log())
			s.Response = entry.Ask("POST", path, clienttest.NewPrompt("", path, "m", "x", 9, stream).Body)
			b.AwaitWithin(politeStop, "the engine's stop in "+s.name, func() bool {
				b.engine.mu.Lock()
				defer b.engine.mu.Unlock()
				s.records = b.engine.records
				return b.engine.writing == 0
			})
			time.Sleep(time.Millisecond) // the log's line may come after the response
			s.logged = entry.Log()[logged:]
			check(s)
		}
	}
	awaitNothingLeft(b.t, b.Cluster, before)
}

func TestGarbageBeforeTheFirstRecordIsABadGateway(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		b := startBadCluster(t, c)
		for _, tc := range []struct {
			name   string
			stream bool
			spoil  spoiler
		}{
			{"in a stream", true, func(w http.ResponseWriter, _ []string) { flush(w, garbage) }},
			{"in one piece", false, func(w http.ResponseWriter, _ []string) { flush(w, garbage) }},
			{"an endless line", true, func(w http.ResponseWriter, _ []string) { endlessLine(t, w) }},
			{"an endless line that begins well", true, func(w http.ResponseWriter, records []string) {
				flush(w, strings.TrimRight(records[0], "}\n"))
				endlessLine(t, w)
			}},
			{"nothing", true, func(w http.ResponseWriter, _ []string) { flush(w) }},
			{"not even HTTP", true, func(w http.ResponseWriter, _ []string) {
				conn, _, err := http.NewResponseController(w).Hijack()
				if err != nil {
					panic(err) // net/http's own connections can be hijacked
				}
				defer conn.Close()
				_, _ = io.WriteString(conn, garbage)
			}},
			{"less than it says", false, func(w http.ResponseWriter, _ []string) {
				w.Header().Set("Content-Length", "1000000")
				flush(w, "{")
				panic(http.ErrAbortHandler)
			}},
		} {
			b.try(tc.name, tc.stream, tc.spoil, func(s spoiled) {
				inDialect := strings.HasPrefix(s.Body, clienttest.ErrorStart[s.path]) && json.Valid([]byte(s.Body))
				if s.Err != nil || s.Status != http.StatusBadGateway || !inDialect {
					t.Errorf("%s: %v: want 502 in the client's dialect", s.name, s.Response)
				}
				if !strings.Contains(s.Body, "culprit") {
					t.Errorf("%s: %v does not name the node whose engine it was", s.name, s.Response)
				}
			})
		}
	})
}

func TestGarbageInMidStreamBreaksTheResponseClearly(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		// Without this setting, the same engine would be asked to resume the response, and would spoil it again.
		b := startBadCluster(t, c, func(s *clustertest.Setup) { s.Config.Gateway.Resume.Attempts = 0 })
		for name, then := range map[string]func(http.ResponseWriter){
			"garbage":         func(w http.ResponseWriter) { flush(w, garbage) },
			"an endless line": func(w http.ResponseWriter) { endlessLine(t, w) },
			"no terminal":     func(http.ResponseWriter) {},
		} {
			spoil := func(w http.ResponseWriter, records []string) {
				flush(w, records[:3]...)
				then(w)
			}
			b.try(name, true, spoil, func(s spoiled) {
				rest, began := strings.CutPrefix(s.Body, strings.Join(s.records[:3], ""))
				switch {
				case s.Status != http.StatusOK || !began:
					t.Errorf("%s: %v: want the good records first", s.name, s.Response)
				case strings.Contains(rest, terminals[s.path]):
					t.Errorf("%s: %.300q: the stream ends as if it were whole", s.name, rest)
				case strings.Contains(rest, "xxx") || strings.Contains(rest, "<html>"):
					t.Errorf("%s: %.100q: the garbage was passed on", s.name, rest)
				case s.Err == nil && !strings.Contains(rest, `"error"`):
					t.Errorf("%s: after the good records the client got %.300q and a clean end: want an error", s.name, rest)
				case logLines(s.logged, "level=WARN", "node=culprit", s.path) == 0:
					t.Errorf("%s: the log does not say whose engine it was:\n%s", s.name, s.logged)
				}
			})
		}
	})
}

func TestExactlyOneTerminalRecordReachesTheClient(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		b := startBadCluster(t, c)
		for name, after := range map[string]func(records []string) []string{
			"the control":            func([]string) []string { return nil },
			"a second terminal":      func(records []string) []string { return records[len(records)-1:] },
			"records after it":       func(records []string) []string { return records[:3] },
			"all of it once more":    func(records []string) []string { return records },
			"garbage after the last": func([]string) []string { return []string{garbage} },
		} {
			spoil := func(w http.ResponseWriter, records []string) { flush(w, slices.Concat(records, after(records))...) }
			b.try(name, true, spoil, func(s spoiled) {
				if n := strings.Count(s.Body, terminals[s.path]); s.Status != http.StatusOK || s.Err != nil || n != 1 {
					t.Errorf("%s: %d terminal records in %v", s.name, n, s.Response)
				}
				if clean := strings.Join(s.records, ""); s.Body != clean {
					t.Errorf("%s: got %.300q, want what the engine sent up to its terminal record, %.300q", s.name, s.Body, clean)
				}
			})
		}
	})
}
