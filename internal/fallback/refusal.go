package fallback

import (
	"bytes"
	"fmt"
	"io"
	"math/bits"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// leastGuess is the lowest limit that is tried for a model that refuses higher ones.
const leastGuess = 1024

var tokenCount = regexp.MustCompile(`\b\d{4,7}\b`)

// amend changes the terms if the provider has refused what they add to the request, and reports whether to send it again.
func (c *call) amend(status int, body []byte) bool {
	if status != http.StatusBadRequest && status != http.StatusUnprocessableEntity && status != http.StatusRequestEntityTooLarge {
		return false
	}
	t, text := &c.terms, strings.ToLower(string(body))
	hasOtherField := t.field == maxTokens && slices.Contains(c.order.fields, maxCompletionTokens)
	switch {
	case t.usage && (strings.Contains(text, "stream_options") || strings.Contains(text, "include_usage")):
		t.usage = false
	case t.output == 0, c.order.limit > 0, !strings.Contains(text, "token"): // no added limit is to blame
		return false
	case hasOtherField && strings.Contains(text, maxTokens) && !tokenCount.MatchString(dialect.ErrorMessage(status, body)):
		t.field = maxCompletionTokens // as OpenAI's reasoning models need. It is not the first try, because some providers ignore it.
	case t.output > leastGuess: // the model's own limit is lower
		t.output, c.claim.short = 1<<(bits.Len64(uint64(t.output-1))-1), false
	default:
		return false
	}
	return true
}

// refusal records why the provider has refused a request. If the reason is not the request itself, it returns another
// response: the client must not mistake an error about the provider's API key for one about its own. The provider's own
// words may quote that key, so they are left out.
func (c *call) refusal(resp *http.Response) *http.Response {
	seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 31) // 0 for a date
	wait, code := time.Duration(seconds)*time.Second, resp.StatusCode
	status, why := http.StatusBadGateway, cluster.Because(fmt.Sprintf("returned status %d", code))
	switch {
	case code == http.StatusUnauthorized, code == http.StatusPaymentRequired, code == http.StatusProxyAuthRequired:
		why = cluster.Reason{Cause: cluster.CauseKeyRefused, Text: fmt.Sprintf("rejects the configured API key (status %d)", code)}
	case code == http.StatusForbidden: // a key that is refused altogether also fails the request for the model list
		why = cluster.Reason{
			Cause: cluster.CauseForbidden, Text: fmt.Sprintf("denies access to the model '%.200s' (status 403)", c.order.model),
		}
	case code == http.StatusTooManyRequests:
		status, why = code, cluster.Reason{Cause: cluster.CauseThrottled, Text: "is rate limiting this cluster (status 429)"}
	case code >= http.StatusInternalServerError: // perhaps for one model only
		c.update(func(a *account, now time.Time) { a.note(why, now) })
		return resp
	case code >= http.StatusBadRequest:
		return resp
	}
	c.update(func(a *account, now time.Time) {
		affected := &a.whole
		if code == http.StatusForbidden || code == http.StatusTooManyRequests { // providers set these limits for each model
			affected = &a.model(c.order.model).backoff
		}
		a.note(why, now)
		wait = affected.backOff(why, wait, now)
	})
	return c.errorResponse(status, why.Text, wait)
}

// errorResponse returns an error about the provider, in the request's API format.
func (c *call) errorResponse(status int, what string, wait time.Duration) *http.Response {
	seconds := strconv.Itoa(int(max(wait.Round(time.Second), time.Second).Seconds()))
	resp := &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}, "Retry-After": {seconds}}}
	return withBody(resp, dialect.DialectOf(c.order.path).AppendError(nil, status, c.says(what), "req_reserve"))
}

func withBody(resp *http.Response, body []byte) *http.Response {
	resp.Header.Del("Content-Length")
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return resp
}
