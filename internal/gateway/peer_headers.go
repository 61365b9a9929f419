package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// These headers pass between the entry node, which has received the client's request, and the node whose engine serves it.

// RefusedHeader tells the entry node why a node refused a request. Nothing was sent to the node's engine.
const RefusedHeader = "X-Ollamamax-Refused"

// engineHeader names an engine that is not its node's main one. In a request to another node it selects the engine, and in a response it
// tells the client which engine has served it.
const engineHeader = "X-Ollamamax-Engine"

// brokeHeader tells the entry node that a node's engine failed before it responded.
const brokeHeader = "X-Ollamamax-Broke"

const (
	// slotHeader allows a node to refuse a request if its engine has no free slot. Its value is how many milliseconds the request has
	// waited, or slotTry if the request is a trial of whether the engine can run one more at once.
	slotHeader = "X-Ollamamax-Slot"
	slotTry    = "try"
	// slotStay claims a wait of an hour, which is so long that no node refuses the request.
	slotStay = "3600000"
)

// fullHeader marks a refusal for lack of a slot. Its value is the number of used slots and of all slots, such as 4/4.
const fullHeader = "X-Ollamamax-Full"

// inform sends the entry node a status before the response. Several goroutines may call it.
func (x *exchange) inform(status int) {
	x.informing.Lock()
	defer x.informing.Unlock()
	x.w.WriteHeader(status)
}

// withInterimStatuses returns the request of a call to another node. The statuses that come before its response reach the call's functions.
func withInterimStatuses(c local.Call) *http.Request {
	waitsForVRAM := c.WaitsForVRAM
	if waitsForVRAM == nil {
		return c.HTTP
	}

	trace := &httptrace.ClientTrace{Got1xxResponse: func(status int, _ textproto.MIMEHeader) error {
		if status == vramWaitBeginsStatus || status == vramWaitEndsStatus {
			waitsForVRAM(status == vramWaitBeginsStatus)
		}
		return nil
	}}
	return c.HTTP.WithContext(httptrace.WithClientTrace(c.HTTP.Context(), trace))
}

// askForSlot lets another node refuse a request if its engine has no free slot, and the lease allows that.
func (a *attempt) askForSlot(out *http.Request) {
	if !a.lease.MayBeRefused {
		return
	}

	var value string
	switch {
	case a.lease.Trial:
		value = slotTry
	case a.lease.WaitsInEngine:
		value = slotStay
	default:
		value = strconv.FormatInt(time.Since(a.x.began).Milliseconds(), 10)
	}
	out.Header[slotHeader] = []string{value}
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
