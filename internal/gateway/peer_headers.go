package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"time"
)

// These headers carry a request and its refusal between two nodes' gateways.

// RefusedHeader tells the entry node why a node refused a request. Nothing was sent to the node's engine.
const RefusedHeader = "X-Ollamamax-Refused"

// engineHeader names an engine that is not its node's main one. In a request to another node it selects the engine, and in a response it
// tells the client which engine has served it.
const engineHeader = "X-Ollamamax-Engine"

// brokeHeader tells the entry node that a node's engine failed before it responded.
const brokeHeader = "X-Ollamamax-Broke"

const (
	// slotHeader allows a node to refuse a request if its engine has no free slot. Its value is how many milliseconds the request has
	// waited, or slotTry if the request is a trial of whether the engine can run one more at once. Older gateways do not send it.
	slotHeader = "X-Ollamamax-Slot"
	slotTry    = "try"
	// slotStay is so long a wait that no node refuses the request.
	slotStay = "3600000"
)

// fullHeader comes with such a refusal. Its value is the number of used slots and of all slots, such as 4/4.
const fullHeader = "X-Ollamamax-Full"

// parkedStatus comes before the response, and tells the entry node that the request waits for a reload. Older nodes skip it.
const parkedStatus = http.StatusProcessing

// onParked returns a request to another node that calls parked if that node sends parkedStatus.
func onParked(r *http.Request, parked func()) *http.Request {
	trace := &httptrace.ClientTrace{Got1xxResponse: func(status int, _ textproto.MIMEHeader) error {
		if status == parkedStatus {
			parked()
		}
		return nil
	}}
	return r.WithContext(httptrace.WithClientTrace(r.Context(), trace))
}

// askForSlot lets another node refuse a request if its engine has no free slot, and the lease allows that.
func (a *attempt) askForSlot(out *http.Request) {
	var asks string
	switch {
	case !a.lease.Returns:
		return
	case a.lease.Trial:
		asks = slotTry
	case a.lease.Stays:
		asks = slotStay
	default:
		asks = strconv.FormatInt(time.Since(a.x.began).Milliseconds(), 10)
	}
	out.Header[slotHeader] = []string{asks}
}

// peerError returns the error that another node has put into a response's headers, or nil.
func peerError(h http.Header) error {
	if why := h.Get(RefusedHeader); why != "" {
		return refusedError(why)
	}
	if slots := h.Get(fullHeader); slots != "" {
		full := fullError{retryAfter: retryAfter(h)}
		if n, _ := fmt.Sscanf(slots, "%d/%d", &full.Busy, &full.Total); n == 2 {
			return full
		}
	}
	if why := h.Get(brokeHeader); why != "" {
		return errors.New(why)
	}
	return nil
}
