package gateway

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// quotaReason returns the sentence in an error that blames a fallback provider's daily quota, or "".
func quotaReason(of cluster.Target, err error) string {
	if err == nil || !of.IsFallback() {
		return ""
	}

	subject := "the fallback provider " + of.Engine.Name + " "
	if _, rest, _ := strings.Cut(err.Error(), subject); strings.Contains(rest, cluster.QuotaWords) {
		return subject + rest
	}
	return ""
}

// refuseUntilTomorrow returns the refusal for a daily quota, and sets its headers.
func (x *exchange) refuseUntilTomorrow(message string) *refusal {
	if x.status == 0 {
		seconds := inSeconds(cluster.UntilTomorrow(time.Now()))
		x.w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
		// Otherwise OpenAI's and Anthropic's clients would silently sleep until then.
		x.w.Header().Set("X-Should-Retry", "false")
	}
	return &refusal{status: http.StatusTooManyRequests, message: message}
}
