package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Fallback describes a fallback provider, which is an engine outside this cluster: another cluster, or a service. It gets a request only
// if none of the cluster's own engines can take it in time. Its models are not among the Holders, so they are never counted, placed or
// chosen for a name. See View.InFallbacks.
type Fallback struct {
	// DailyTokens is the limit for prompts and responses together, and UsedTokens is today's count. A day begins at midnight UTC.
	DailyTokens int64 `json:"daily_tokens"`
	UsedTokens  int64 `json:"used_tokens"`
	// MaxWaitSeconds is how long a request waits for a slot in the cluster before it may go to the fallback provider.
	MaxWaitSeconds float64 `json:"max_wait_seconds"`
	// TimeoutSeconds is how long the fallback provider may stay silent before a request to it is given up.
	TimeoutSeconds float64 `json:"timeout_seconds"`
	// Cause and Why say what went wrong with the last request; "" if nothing did. Closed says that the fallback provider gets no request
	// now.
	Cause  Cause  `json:"cause,omitempty"`
	Why    string `json:"why,omitempty"`
	Closed bool   `json:"closed,omitempty"`
	// ModelsInBackoff has the models that get no requests now although the provider is not Closed. The key is the CanonicalModel of the
	// provider's name for the model.
	ModelsInBackoff map[string]Cause `json:"paused_models,omitempty"`
}

// The causes of a Fallback. CauseHangs and CauseOther occur too.
const (
	CauseUsedUp     Cause = "used_up"     // today's token quota is used up
	CauseKeyRefused Cause = "key_refused" // it responds with 401, or 403 for its list of models
	CauseForbidden  Cause = "forbidden"   // it responds with 403 for one model
	CauseThrottled  Cause = "throttled"   // it responds with 429
	CauseFalseUsage Cause = "false_usage" // it reports numbers of tokens that cannot be true
)

// MaxWait returns MaxWaitSeconds as a duration.
func (f *Fallback) MaxWait() time.Duration { return boundedDuration(f.MaxWaitSeconds) }

// Timeout returns TimeoutSeconds as a duration.
func (f *Fallback) Timeout() time.Duration { return boundedDuration(f.TimeoutSeconds) }

// boundedDuration converts seconds that another node has reported to a duration between zero and a day.
func boundedDuration(seconds float64) time.Duration {
	seconds = min(max(seconds, 0), PerDay.Seconds())
	return time.Duration(seconds * float64(time.Second))
}

// UntilTomorrow returns the time until midnight UTC, when daily limits are reset.
func UntilTomorrow(now time.Time) time.Duration { return now.Truncate(PerDay).Add(PerDay).Sub(now) }

// FallbackPolicy says when a request may go to a fallback provider.
type FallbackPolicy int8

// The values of FallbackPolicy. Each allows all that the one before it allows.
const (
	NeverFallBack   FallbackPolicy = iota // never
	FallBackIfBusy                        // if the wait for a slot in the cluster would exceed the limit
	FallBackIfAlone                       // also if no engine of the cluster has the model, or all that have it are down
	FallBackIfTried                       // also if the remaining engines were tried and could not be reached
)

// NoFallbackHeader with the value "no" keeps a request away from all fallback providers, and leaves their models out of a list. Every
// request to a fallback provider carries it, so a request falls back at most once, and two clusters do not list each other's fallback
// providers.
const NoFallbackHeader = "X-Reserve"

// DigestHeader tells a cluster that acts as a fallback provider which model the request needs.
const DigestHeader = "X-Reserve-Digest"

// FallbackAgent is the User-Agent of each request to a fallback provider.
const FallbackAgent = "ollamamax"

// ForbidsFallback reports whether a request's headers forbid fallback providers. It reads X-Fallback and its older name,
// NoFallbackHeader. Nodes send each other the older one.
func ForbidsFallback(h http.Header) (forbidden bool, err error) {
	for _, name := range []string{"X-Fallback", NoFallbackHeader} {
		for _, value := range h[name] {
			if value != "no" && value != "yes" {
				return true, fmt.Errorf("%s is %.40q: use yes to allow fallback providers for this request, or no to forbid them",
					name, value)
			}
			if value == "no" {
				forbidden = true
			}
		}
	}
	return forbidden, nil
}

// FallbackAllowedHeader marks a request that the entry node has allowed to go to a fallback provider. It is never sent outside the
// cluster. Its value is the digest of the model in the fallback provider, or AnyDigest.
const (
	FallbackAllowedHeader = "X-Ollamamax-Leave"
	AnyDigest             = "any"
)

// The errors for a request that was not sent to a fallback provider.
var (
	// ErrFallbackRefused means that the request may not fall back, or the fallback provider is closed.
	ErrFallbackRefused = errors.New("the request cannot be sent to a fallback provider")
	// ErrFallbackFull means that the provider has no free slot. The request may go there when another one has ended.
	ErrFallbackFull = errors.New("the fallback provider is at its concurrency limit")
)

// QuotaWords appear in every error that a fallback provider's daily quota causes. A gateway recognizes such an error by them, because it
// gets only the text from another node, in a header or in a stream.
const QuotaWords = "which resets at midnight UTC"

// FallbackSlots is how many requests a fallback provider gets at a time, unless its settings name a number.
const FallbackSlots = 32

// The defaults of a fallback provider's settings.
const (
	DefaultDailyTokens Tokens = 1_000_000
	DefaultMaxWait            = 30 * time.Second
	DefaultTimeout            = 2 * time.Minute
	// DefaultSlowTimeout is for another cluster or an Ollama. These send nothing while they queue a request, load a model or process a
	// long prompt.
	DefaultSlowTimeout = 10 * time.Minute
)

// Tokens is a number of tokens in the settings or in a flag.
type Tokens int64

// ParseTokens reads a number such as 50000, 200k or 1.5M.
func ParseTokens(text string) (Tokens, error) {
	// The number has the same form as that of a daily quota.
	limit, err := ParseLimit(text + " tokens/d")
	if err != nil {
		return 0, fmt.Errorf("%.40q is not a number of tokens: write it like 50000, 200k or 1.5M", text)
	}
	return Tokens(limit.Count), nil
}

// IDHeader carries the cluster's id in the response that lists the models for a request with NoFallbackHeader. This lets a cluster notice
// that it has been added as its own fallback provider.
const IDHeader = "X-Ollamamax-Cluster"
