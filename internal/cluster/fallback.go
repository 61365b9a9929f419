package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Fallback describes an engine outside this cluster: another cluster, or a service. It gets a request only if no own engine can take it
// in time. Its models are no Holders, so they are never counted, placed or chosen for a name. See View.InFallbacks.
type Fallback struct {
	// DailyTokens is the limit for prompts and answers together, and UsedTokens is today's count. A day begins at midnight UTC.
	DailyTokens int64 `json:"daily_tokens"`
	UsedTokens  int64 `json:"used_tokens"`
	// MaxWaitSeconds is how long a request waits for an own slot before it may go to the fallback provider.
	MaxWaitSeconds float64 `json:"max_wait_seconds"`
	// TimeoutSeconds is the silence after which a request to the fallback provider is given up.
	TimeoutSeconds float64 `json:"timeout_seconds"`
	// Cause and Why say what went wrong with the last request; "" if nothing did. Closed says that the fallback provider gets no request now.
	Cause  Cause  `json:"cause,omitempty"`
	Why    string `json:"why,omitempty"`
	Closed bool   `json:"closed,omitempty"`
	// PausedModels has the models that get no request now although the fallback provider is open, by the CanonicalModel of its name for them.
	PausedModels map[string]Cause `json:"paused_models,omitempty"`
}

// The causes of a Reserve. CauseHangs and CauseOther occur too.
const (
	CauseUsedUp     Cause = "used_up"     // today's tokens
	CauseKeyRefused Cause = "key_refused" // it answers 401, or 403 for its list of models
	CauseForbidden  Cause = "forbidden"   // it answers 403 for one model
	CauseThrottled  Cause = "throttled"   // it answers 429
	CauseFalseUsage Cause = "false_usage" // it reports numbers of tokens that cannot be true
)

// MaxWait returns MaxWaitSeconds.
func (r *Fallback) MaxWait() time.Duration { return boundedDuration(r.MaxWaitSeconds) }

// Timeout returns TimeoutSeconds.
func (r *Fallback) Timeout() time.Duration { return boundedDuration(r.TimeoutSeconds) }

// boundedDuration converts seconds that another node has told.
func boundedDuration(seconds float64) time.Duration {
	return time.Duration(min(max(seconds, 0), PerDay.Seconds()) * float64(time.Second))
}

// UntilTomorrow returns the time until midnight UTC, when daily limits are reset.
func UntilTomorrow(now time.Time) time.Duration { return now.Truncate(PerDay).Add(PerDay).Sub(now) }

// FallbackPolicy says when a request may go to a fallback provider.
type FallbackPolicy int8

// The values of Leaving. Each allows all that the one before it allows.
const (
	NeverFallBack   FallbackPolicy = iota // never
	FallBackIfBusy                        // if the wait for an own slot would pass the limit
	FallBackIfAlone                       // also if no own engine has the model, or all that have it are down
	FallBackIfTried                       // the own engines that were tried count as down: they could not be reached
)

// NoFallbackHeader with the value "no" keeps a request from all fallback providers, and their models from a list. Each request to a fallback provider has it.
// So a request crosses at most once, and two clusters do not list each other's fallback providers.
const NoFallbackHeader = "X-Reserve"

// DigestHeader tells another cluster which model a request that has crossed needs.
const DigestHeader = "X-Reserve-Digest"

// FallbackAgent is the User-Agent of each request to a fallback provider.
const FallbackAgent = "ollamamax"

// ForbidsFallback reads X-Fallback and its older name, NoFallbackHeader. Nodes send each other the older one, which 0.3.0 knows too.
func ForbidsFallback(h http.Header) (barred bool, err error) {
	for _, name := range []string{"X-Fallback", NoFallbackHeader} {
		for _, value := range h[name] {
			if value != "no" && value != "yes" {
				return true, fmt.Errorf("%s is %.40q: use yes to allow fallback providers for this request, or no to forbid them", name, value)
			}
			barred = barred || value == "no"
		}
	}
	return barred, nil
}

// FallbackAllowedHeader marks a request that the asked gateway has allowed to go to a fallback provider. It stays in the cluster. Its value is the digest
// of the model in the fallback provider, or AnyDigest.
const (
	FallbackAllowedHeader = "X-Ollamamax-Leave"
	AnyDigest             = "any"
)

// The errors for a request that was not sent to a fallback provider.
var (
	// ErrFallbackRefused: the request may not leave, or the fallback provider is closed.
	ErrFallbackRefused = errors.New("the request cannot be sent to a fallback provider")
	// ErrFallbackFull: the request may leave when another one has ended.
	ErrFallbackFull = errors.New("the fallback provider is at its concurrency limit")
)

// QuotaWords are in every error that a fallback provider's daily quota causes. A gateway knows such an error by them, because only its text
// comes from another node, in a header or in a stream.
const QuotaWords = "which resets at midnight UTC"

// FallbackSlots is how many requests a fallback provider gets at a time, unless its settings name a number.
const FallbackSlots = 32

// The defaults of a fallback provider's settings.
const (
	DefaultDailyTokens Tokens = 1_000_000
	DefaultMaxWait            = 30 * time.Second
	DefaultTimeout            = 2 * time.Minute
	// DefaultSlowTimeout is for another cluster or an Ollama. Such a machine queues, loads a model and reads a long prompt in silence.
	DefaultSlowTimeout = 10 * time.Minute
)

// Tokens is a number of tokens in the settings or in a flag.
type Tokens int64

// ParseTokens reads a number such as 50000, 200k or 1.5M.
func ParseTokens(text string) (Tokens, error) {
	limit, err := ParseLimit(text + " tokens/d")
	if err != nil {
		return 0, fmt.Errorf("%.40q is not a number of tokens: write it like 50000, 200k or 1.5M", text)
	}
	return Tokens(limit.Count), nil
}

// IDHeader has the cluster's id in the list of models for a request with NoFallbackHeader. So a cluster notices that a fallback provider is itself.
const IDHeader = "X-Ollamamax-Cluster"
