package enginetest

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// FaultKind names what goes wrong.
type FaultKind string

const (
	// FaultNone is the absence of a fault.
	FaultNone FaultKind = "none"
	// FaultError500 answers 500. In the middle of a stream it does what an Ollama does whose runner dies: an error on
	// /api, an empty chunk and a clean end on /v1.
	FaultError500 FaultKind = "error500"
	// FaultRefuse resets the connection before the request is read. Without a Path it applies to every route.
	FaultRefuse FaultKind = "refuse"
	// FaultReset resets the connection.
	FaultReset FaultKind = "reset"
	// FaultTruncate ends the response cleanly without its last record.
	FaultTruncate FaultKind = "truncate"
	// FaultFreeze sends nothing more, and keeps the slot, until the fault is cleared or the client leaves.
	FaultFreeze FaultKind = "freeze"
	// FaultSlow adds Delay to each token.
	FaultSlow FaultKind = "slow"
	// FaultGarbage sends bytes that are no record, then ends the response cleanly.
	FaultGarbage FaultKind = "garbage"
	// FaultTwice sends the last record of a stream twice.
	FaultTwice FaultKind = "twice"
	// FaultBusy answers new requests with 503, and with Retry-After if Delay is at least a second.
	FaultBusy FaultKind = "busy"
	// FaultRepeat makes every token of a new response a G, as a GPU in a bad state does. The response ends as in Ollama 0.33.
	FaultRepeat FaultKind = "repeat"
	// FaultRepeatUntilLoad is a FaultRepeat that the next load of a model cures.
	FaultRepeatUntilLoad FaultKind = "repeat-until-load"
)

// Fault is what a server does wrong from now on, in streams under way too.
type Fault struct {
	Kind FaultKind `json:"kind"`
	// After is how many records of a response go out before the fault. 0 means that not even the status does. A response
	// that is not streamed breaks in the middle for every After above 0.
	After int `json:"after"`
	// Delay of FaultSlow and FaultBusy. In JSON it is written as in Go: "50ms".
	Delay time.Duration `json:"-"`
	// Path limits the fault to paths that begin so. "" means the routes that take a slot: the others answer while
	// Ollama's runner hangs.
	Path string `json:"path"`
}

type activeFault struct {
	Fault
	off chan struct{} // closed when the fault is over
}

// SetFault replaces the server's fault. The zero Fault clears it.
func (s *Server) SetFault(f Fault) {
	var next *activeFault
	if f.Kind != "" && f.Kind != FaultNone {
		next = &activeFault{Fault: f, off: make(chan struct{})}
	}
	if old := s.fault.Swap(next); old != nil {
		close(old.off)
	}
}

func (s *Server) hasFault(kind FaultKind) bool {
	f := s.fault.Load()
	return f != nil && f.Kind == kind
}

// serveFault sets the fault that the body describes.
func (s *Server) serveFault(w http.ResponseWriter, r *http.Request) {
	var f struct {
		Fault
		Delay string `json:"delay"`
	}
	err := json.NewDecoder(r.Body).Decode(&f)
	if err == nil && f.Delay != "" {
		f.Fault.Delay, err = time.ParseDuration(f.Delay)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.SetFault(f.Fault)
}

// fault returns the fault that applies to this request now, or nil.
func (a *response) fault() *activeFault {
	f := a.s.fault.Load()
	if f == nil || (f.Path == "" && !a.infers) || !strings.HasPrefix(a.r.URL.Path, f.Path) {
		return nil
	}
	return f
}

// gate is called before each record. It carries out a fault that is due, and returns an error if nothing more may be sent.
func (a *response) gate() error {
	for {
		f := a.fault()
		if f == nil || a.sent < f.After {
			return nil
		}
		switch f.Kind {
		case FaultRefuse, FaultSlow, FaultTwice, FaultRepeat, FaultRepeatUntilLoad:
			return nil
		case FaultBusy:
			if a.sent > 0 {
				return nil
			}
		case FaultFreeze:
			select {
			case <-f.off:
				continue
			case <-a.r.Context().Done():
				return a.r.Context().Err()
			}
		}
		a.s.count.faulted.Add(1)
		a.spoil(f)
		return errSpoilt
	}
}

func (a *response) spoil(f *activeFault) {
	switch f.Kind {
	case FaultError500:
		if a.sent == 0 {
			a.fail(http.StatusInternalServerError, runnerDied)
		} else {
			_ = a.write(a.form.died()) // the response ends here, whether the client is there or not
		}
	case FaultReset:
		reset(a.w)
	case FaultGarbage:
		_ = a.write([]byte("\x00\xff\xfe}{]<html>\x7f\nNaN;;\n\n\x00")) // as above
	case FaultBusy:
		if f.Delay >= time.Second {
			a.w.Header().Set("Retry-After", strconv.Itoa(int(f.Delay/time.Second)))
		}
		a.fail(http.StatusServiceUnavailable, errQueueFull.Error())
	}
}

// reset resets the request's connection. What was written before goes out first.
func reset(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler) // net/http ends the response as hard as it can
	}
	if tcp, ok := conn.(interface{ SetLinger(int) error }); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed already
	}
	_ = conn.Close()
}
