package fallback

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// account is the state of one fallback provider.
type account struct {
	day     string // in UTC
	used    int64  // tokens of the requests that have ended on that day
	running []*claim
	others  []count // the counts of other days that the clock has shown, the latest first

	trouble   cluster.Reason
	troubleAt time.Time
	whole     backoff                // of the provider
	models    map[string]*modelState // by order.model; only those that the provider has refused something for
}

// modelState is what a provider has refused for one model.
type modelState struct {
	backoff
	field string // the field for a limit that it takes instead of the usual one, or ""
}

// claim is the share of a running request in the day's tokens.
type claim struct {
	reserved int64 // the worst case
	spent    int64 // so far, as far as it was seen
	output   int64 // the limit for each choice that the request must be given; 0 if it goes as it is
	short    bool  // that limit is below the request's, because the quota has no more
}

const (
	// longestOutput is assumed to be the most that a model generates for a request without a limit.
	longestOutput = 128 << 10
	// defaultOutput is the limit for such a request if longestOutput would take more than a quarter of the free tokens.
	defaultOutput = 32 << 10
	// leastOutput is the lowest limit that all APIs accept.
	leastOutput = 16
	// shownFor is how long a problem is reported if no request shows that it is over.
	shownFor = time.Hour
)

// budget returns how many tokens may be used and reserved. The quota may be exceeded by 10 %. Half of that is added here, so that the
// last request fits, and the other half covers errors in the estimates of prompts.
func budget(limit int64) int64 { return limit + limit/20 }

func usedUp(limit int64) string {
	return fmt.Sprintf("has used up its daily quota of %d tokens, %s", limit, cluster.QuotaWords)
}

// keptDays is how many other days an account remembers.
const keptDays = 3

// turnTo switches the account to a day. It keeps the previous day's count, because the clock may be wrong and later be set back.
func (a *account) turnTo(day string) {
	if a.day == day {
		return
	}
	var others []count
	if a.used > 0 {
		others = append(others, count{Day: a.day, Tokens: a.used})
	}
	a.day, a.used = day, 0
	for _, c := range a.others {
		if c.Day == day {
			a.used = max(c.Tokens, 0)
		} else if len(others) < keptDays {
			others = append(others, c)
		}
	}
	a.others = others
}

// committed returns the day's tokens if all running requests cost the most that they can.
func (a *account) committed() int64 {
	sum := a.used
	for _, c := range a.running {
		sum += max(c.reserved, c.spent)
	}
	return sum
}

// whyNot returns why a request cannot be sent even if no other one runs, or "".
func (a *account) whyNot(o *order, limit int64, now time.Time) string {
	model, least := a.models[o.model], o.worst(min(o.desiredOutput(), leastOutput))
	switch {
	case a.used >= limit:
		return usedUp(limit)
	case a.whole.inBackoff(now):
		return a.whole.why.Text
	case model != nil && model.inBackoff(now):
		return model.why.Text
	case a.used+least > budget(limit):
		return fmt.Sprintf(
			"has %d tokens left of its daily quota, %s, and the request may need %d", limit-a.used, cluster.QuotaWords, least,
		)
	}
	return ""
}

// reserve sets the worst case of a request aside. It returns nil if the request must wait until another one has ended. Only a request
// that runs alone gets a lower output limit than it asks for, so concurrency never shortens a response.
func (a *account) reserve(o *order, limit int64, slots int) *claim {
	free := budget(limit) - a.committed()
	c := &claim{reserved: o.worst(o.desiredOutput())}
	switch {
	case len(a.running) >= slots, c.reserved > free && len(a.running) > 0:
		return nil
	case c.reserved > free:
		c.output, c.short = (free-o.prompt)/o.choices, true
		c.reserved = o.worst(c.output)
	case o.limit > 0, o.fields == nil:
	case o.worst(longestOutput) <= free/4:
		c.reserved = o.worst(longestOutput)
	default:
		c.output = defaultOutput
	}
	a.running = append(a.running, c)
	return c
}

// settle ends a request that has used so many tokens.
func (a *account) settle(c *claim, tokens int64) {
	a.running = slices.DeleteFunc(a.running, func(other *claim) bool { return other == c })
	a.used += tokens
}

// model returns the state of a model. The gateway sends only models that the provider lists, which bounds their number.
func (a *account) model(name string) *modelState {
	if a.models == nil {
		a.models = map[string]*modelState{}
	}
	if a.models[name] == nil {
		a.models[name] = &modelState{}
	}
	return a.models[name]
}

// note records a problem for users to see.
func (a *account) note(why cluster.Reason, now time.Time) { a.trouble, a.troubleAt = why, now }

// answered clears the problems and expired backoffs that a successful response of a model disproves.
func (a *account) answered(model string, now time.Time) {
	if !a.whole.inBackoff(now) {
		a.trouble, a.whole = cluster.Reason{}, backoff{}
	}
	if m := a.models[model]; m != nil && !m.inBackoff(now) {
		m.backoff = backoff{}
	}
}

// forget clears everything but the token counts.
func (a *account) forget() { a.trouble, a.whole, a.models = cluster.Reason{}, backoff{}, nil }

// report is what the other nodes learn about an account.
type report struct {
	used      int64
	trouble   cluster.Reason
	inBackoff bool
	models    map[string]cluster.Cause // those in backoff
}

func (a *account) report(now time.Time) report {
	r := report{used: a.used, inBackoff: a.whole.inBackoff(now), models: map[string]cluster.Cause{}}
	if r.inBackoff {
		r.trouble = a.whole.why
	} else if now.Sub(a.troubleAt) < shownFor {
		r.trouble = a.trouble
	}
	for name, m := range a.models {
		if m.inBackoff(now) {
			r.models[name] = m.why.Cause
		}
	}
	return r
}

func (r report) equal(other report) bool {
	same := r.used == other.used && r.trouble == other.trouble && r.inBackoff == other.inBackoff
	return same && maps.Equal(r.models, other.models)
}
