package enginetest

import (
	"encoding/json"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// FaultKind names what goes wrong.
type FaultKind string

const (
	// FaultNone is the absence of a fault.
	FaultNone FaultKind = "none"
	// FaultError500 answers 500. In the middle of a stream it sends the error of an Ollama whose runner
	// dies. On /v1, other servers and an Ollama before 0.41 send an empty chunk instead, and end cleanly.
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
	// FaultRepeat makes every token of a new response a G, as a GPU in a bad state does. Ollama then aborts the response.
	FaultRepeat FaultKind = "repeat"
	// FaultRepeatUntilLoad is a FaultRepeat that the next load of a model cures.
	FaultRepeatUntilLoad FaultKind = "repeat-until-load"
)

// Fault is what a server does wrong from now on, in streams under way too.
type Fault struct {
	Kind FaultKind `json:"kind"`
	// After is how many records of a response are sent before the fault strikes. With 0, it strikes before the status is sent.
	// With any greater value, a response that is not streamed breaks in the middle.
	After int `json:"after"`
	// Delay of FaultSlow and FaultBusy. In JSON it is written as in Go: "50ms".
	Delay time.Duration `json:"-"`
	// Path limits the fault to paths with this prefix. "" means the routes that take a slot, because a real Ollama still serves
	// the other routes while its runner hangs.
	Path string `json:"path"`
}

type activeFault struct {
	Fault
	cleared chan struct{} // closed when the fault is over
}

// SetFault replaces the server's fault. The zero Fault clears it.
func (s *Server) SetFault(f Fault) {
	var next *activeFault
	if f.Kind != "" && f.Kind != FaultNone {
		next = &activeFault{Fault: f, cleared: make(chan struct{})}
	}
	if old := s.fault.Swap(next); old != nil {
		close(old.cleared)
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
func (ex *exchange) fault() *activeFault {
	f := ex.server.fault.Load()
	if f == nil || !strings.HasPrefix(ex.r.URL.Path, f.Path) {
		return nil
	}
	if f.Path == "" && !ex.takesSlot {
		return nil
	}
	return f
}

// applyFault is called before each record. It carries out a fault that is due, and returns an error if nothing more may be sent.
func (ex *exchange) applyFault() error {
	for {
		f := ex.fault()
		if f == nil || ex.sent < f.After {
			return nil
		}

		switch f.Kind {
		case FaultRefuse, FaultSlow, FaultTwice, FaultRepeat, FaultRepeatUntilLoad:
			// These faults are carried out elsewhere.
			return nil
		case FaultBusy:
			if ex.sent > 0 {
				return nil
			}
		case FaultFreeze:
			select {
			case <-f.cleared:
				continue
			case <-ex.r.Context().Done():
				return ex.r.Context().Err()
			}
		}

		ex.server.count.faulted.Add(1)
		ex.breakResponse(f)
		return errFaulted
	}
}

// breakResponse sends what a response ends with under the fault, which is nothing for FaultTruncate. It ignores write errors,
// because the response ends here anyway.
func (ex *exchange) breakResponse(f *activeFault) {
	switch f.Kind {
	case FaultError500:
		if ex.sent == 0 {
			ex.fail(http.StatusInternalServerError, runnerDied)
		} else {
			_ = ex.write(ex.errorRecord(runnerDied))
		}
	case FaultReset:
		reset(ex.w)
	case FaultGarbage:
		_ = ex.write([]byte("\x00\xff\xfe}{]<html>\x7f\nNaN;;\n\n\x00"))
	case FaultBusy:
		if f.Delay >= time.Second {
			ex.w.Header().Set("Retry-After", strconv.Itoa(int(f.Delay/time.Second)))
		}
		ex.fail(http.StatusServiceUnavailable, errQueueFull.Error())
	}
}

// reset resets the request's connection. What was written before goes out first.
func reset(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		// This panic makes net/http abort the response.
		panic(http.ErrAbortHandler)
	}

	// On Windows, a reset discards what the client has not read yet. So there a real connection breaks with a plain close.
	_, isReal := conn.(*net.TCPConn)
	losesData := isReal && runtime.GOOS == "windows"
	if tcp, ok := conn.(interface{ SetLinger(int) error }); ok && !losesData {
		// Without lingering, Close sends a reset. SetLinger fails only if the connection is closed already.
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}
