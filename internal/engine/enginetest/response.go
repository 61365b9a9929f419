package enginetest

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// errSpoilt says that a fault has ended the response.
var errSpoilt = errors.New("spoilt by a fault")

// response writes the response to one request. All faults but FaultRefuse happen here.
type response struct {
	s      *Server
	w      http.ResponseWriter
	r      *http.Request
	infers bool // the request takes a slot
	form   form
	sent   int // records so far
}

func (s *Server) newResponse(w http.ResponseWriter, r *http.Request, infers bool) *response {
	a := &response{s: s, w: w, r: r, infers: infers, form: chatForm}
	if strings.HasPrefix(r.URL.Path, "/v1/") {
		a.form = form{v1: true, problem: openaiProblem}
	}
	return a
}

// decode reads the request's body, or answers that it cannot.
func (a *response) decode(v any) bool {
	err := json.NewDecoder(a.r.Body).Decode(v)
	if err != nil {
		a.fail(http.StatusBadRequest, err.Error())
	}
	return err == nil
}

// fail answers with an error in the words of the request's API.
func (a *response) fail(status int, text string) {
	a.send(status, a.form.problem(status, text))
}

// json answers with v.
func (a *response) json(v any) { a.send(http.StatusOK, v) }

func (a *response) send(status int, v any) {
	if a.form.v1 {
		writeBody(a.w, status, "application/json", append(marshal(v), '\n'))
		return
	}
	writeJSON(a.w, status, v)
}

// record sends one record of a stream at once.
func (a *response) record(b []byte) error {
	if err := a.gate(); err != nil {
		return err
	}
	if a.sent == 0 {
		a.w.Header().Set("Content-Type", a.form.streamType())
	}
	a.sent++
	return a.write(b)
}

func (a *response) write(b []byte) error {
	if _, err := a.w.Write(b); err != nil {
		return err
	}
	if f, ok := a.w.(http.Flusher); ok {
		f.Flush()
	}
	return nil
}

// whole sends a response that is not streamed. A fault that is due after some records breaks it in its middle.
func (a *response) whole(v any) error {
	if err := a.gate(); err != nil {
		return err
	}
	if f := a.fault(); f != nil && f.After > 0 {
		b := marshal(v)
		if err := a.write(b[:len(b)/2]); err != nil {
			return err
		}
		a.sent = f.After
		if err := a.gate(); err != nil {
			return err
		}
		return a.write(b[len(b)/2:])
	}
	a.json(v)
	return nil
}

// sleep waits for the time that something takes, and returns an error if the client leaves.
func (a *response) sleep(d time.Duration) error {
	if d <= 0 {
		return a.r.Context().Err()
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-a.r.Context().Done():
		return a.r.Context().Err()
	}
}

// writeJSON answers as Ollama's own handlers do.
func writeJSON(w http.ResponseWriter, status int, v any) {
	writeBody(w, status, "application/json; charset=utf-8", marshal(v))
}

func writeBody(w http.ResponseWriter, status int, contentType string, b []byte) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	if status != http.StatusOK { // else a wrapper of w can still change the header and the body together
		w.WriteHeader(status)
	}
	_, _ = w.Write(b) // the client may be gone
}

func marshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // every value in this package can be marshalled
	}
	return b
}
