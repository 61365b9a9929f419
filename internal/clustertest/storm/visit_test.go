package storm_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"time"
)

// visit is a request that an engine got on behalf of a client's request.
type visit struct {
	engine int // the index of its node, or providerIndex
	path   string
	body   string
	status int

	calls map[string]bool // the ids of the tool calls that the engine has sent

	began, wrote, ended time.Time // zero before it has happened
}

// watch returns an engine that records its visits.
func (s *storm) watch(index int, engine http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			engine.ServeHTTP(w, r)
			return
		}
		body, _ := io.ReadAll(r.Body) // the engine refuses a body that broke off
		r.Body = io.NopCloser(bytes.NewReader(body))
		v := &visit{engine: index, path: r.URL.Path, body: string(body), calls: map[string]bool{}, began: time.Now()}
		s.mu.Lock()
		if x := s.exchanges[requestID.FindString(v.body)]; x != nil {
			x.visits = append(x.visits, v)
		}
		s.mu.Unlock()
		defer func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			v.ended = time.Now()
		}()
		// A real engine names the type before its body can break. Other types pass unchecked, since vLLM can send vectors as bytes.
		if v.path == embedRoute || v.path == embeddingsRoute {
			w.Header().Set("Content-Type", "application/json")
		}
		engine.ServeHTTP(&watchedWriter{ResponseWriter: w, storm: s, visit: v}, r)
	})
}

// watchedWriter notes the status and the first byte of a visit.
type watchedWriter struct {
	http.ResponseWriter
	storm *storm
	visit *visit
	begun bool
}

func (w *watchedWriter) WriteHeader(status int) {
	w.note(status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *watchedWriter) Write(b []byte) (int, error) {
	w.note(http.StatusOK)
	w.storm.mu.Lock()
	for _, id := range callID.FindAll(b, -1) {
		w.visit.calls[string(id)] = true
	}
	w.storm.mu.Unlock()
	return w.ResponseWriter.Write(b)
}

var callID = regexp.MustCompile(`call_[0-9a-f]{8}`)

func (w *watchedWriter) note(status int) {
	if w.begun {
		return
	}
	w.begun = true
	w.storm.mu.Lock()
	defer w.storm.mu.Unlock()
	w.visit.status, w.visit.wrote = status, time.Now()
}

func (w *watchedWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

func (w *watchedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

var textID = regexp.MustCompile(`text-\d+`)

// texts returns the ids of the texts that the visit embeds.
func (v *visit) texts() []string { return textID.FindAllString(v.body, -1) }

func (v *visit) String() string {
	return fmt.Sprintf("%s to %s: %s got %s, status %d at %s: %d bytes, ending in %s",
		clock(v.began), clock(v.ended), nodeName(v.engine), v.path, v.status, clock(v.wrote),
		len(v.body), strings.ReplaceAll(v.body[max(len(v.body)-400, 0):], " the", ""))
}

func clock(t time.Time) string { return t.UTC().Format("04:05.000") }

// askDirectly sends a request to an engine, without a node or a network.
func askDirectly(engine http.Handler, method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	engine.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w
}
