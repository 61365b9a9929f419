package cluster

import (
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limited is the thing that a Limit counts.
type Limited string

// The things that limits count.
const (
	LimitedRequests Limited = "requests" // prompts
	LimitedTokens   Limited = "tokens"   // of prompts and responses
	LimitedStreams  Limited = "streams"  // responses that are being generated
)

// Limit bounds how much a caller may use the cluster. Its text is "600/m", "5000/d", "100000 tokens/m", "2000000
// tokens/d" or "4 streams".
type Limit struct {
	Of    Limited
	Count int64
	// Per is a minute or a day; 0 for streams.
	Per time.Duration
}

// PerDay is the period of a limit per day. It begins at midnight UTC on all nodes.
const PerDay = 24 * time.Hour

// maxLimitCount is the greatest Count of a Limit.
const maxLimitCount = 1e12

// limitForm matches the text of a limit, such as "1.5M tokens per day".
var limitForm = regexp.MustCompile(
	`^([0-9]{1,3}(?:[,_' ][0-9]{3})+|[0-9]+(?:\.[0-9]{1,2})?)` + // a number, with groups of thousands or a fraction
		` ?([kKM]?)` + // a factor
		` ?([a-zA-Z]*)` + // what is counted
		` ?(?:(?:/| per | a ) ?1?([a-zA-Z]+))?$`, // a period
)

// limitedWords has the spellings of what a limit counts, in lower case and without the s of the plural.
var limitedWords = map[string]Limited{
	"": LimitedRequests, "r": LimitedRequests, "req": LimitedRequests, "request": LimitedRequests, "prompt": LimitedRequests,
	"tok": LimitedTokens, "token": LimitedTokens, "stream": LimitedStreams,
}

// limitAcronyms are the names that providers of models use for their limits.
var limitAcronyms = map[string]struct{ word, period string }{
	"rpm": {"req", "m"},
	"rpd": {"req", "d"},
	"tpm": {"tok", "m"},
	"tpd": {"tok", "d"},
}

// ParseLimit reads the text of a limit, also in spellings such as "600/min", "1,000 requests per day" and "1.5M TPD". "k" stands for
// thousand and "M" for million.
func ParseLimit(text string) (Limit, error) {
	invalid := func(advice string) (Limit, error) {
		return Limit{}, fmt.Errorf("%.40q is not a rate limit or quota: %s", text, advice)
	}
	const examples = "write it like 600/m, 5000/d, 100k tokens/m, 2M tokens/d or 4 streams"

	singleSpaced := strings.Join(strings.Fields(text), " ")
	parts := limitForm.FindStringSubmatch(singleSpaced)
	if parts == nil {
		return invalid(examples)
	}
	count := parseCount(parts[1], parts[2])
	word := strings.ToLower(parts[3])
	period := strings.ToLower(parts[4])
	if acronym, ok := limitAcronyms[word]; ok && period == "" {
		word = acronym.word
		period = acronym.period
	}

	// A lone "s" must not pass as the plural of the empty word.
	counted, known := limitedWords[strings.TrimSuffix(word, "s")]
	if !known || word == "s" {
		return invalid(examples)
	}

	per := timeUnits[period]
	switch {
	case counted == LimitedStreams && period != "":
		return invalid(examples)
	case counted != LimitedStreams && per != time.Minute && per != PerDay:
		return invalid("its period must be a minute or a day; " + examples)
	case count < 1 || count > maxLimitCount || count != math.Trunc(count):
		return invalid("give a whole number from 1 to 1000000M")
	}
	return Limit{Of: counted, Count: int64(count), Per: per}, nil
}

// parseCount returns the value of a number and a factor that limitForm has matched. Too many digits give infinity.
func parseCount(number, factor string) float64 {
	number = strings.NewReplacer(",", "", "_", "", "'", "", " ", "").Replace(number)
	switch factor {
	case "k", "K":
		number += "e3"
	case "M":
		number += "e6"
	}

	count, _ := strconv.ParseFloat(number, 64)
	return count
}

// betweenLimits matches a comma or a semicolon after a limit. A comma after a digit is a part of a number.
var betweenLimits = regexp.MustCompile(`([^0-9])[,;]`)

// ParseLimits reads one or more limits with commas between them.
func ParseLimits(text string) (all []Limit, err error) {
	onePerLine := betweenLimits.ReplaceAllString(text, "$1\n")
	onePerLine = strings.TrimRight(onePerLine, " \n")

	for line := range strings.SplitSeq(onePerLine, "\n") {
		l, err := ParseLimit(line)
		if err != nil {
			return nil, err
		}
		all = append(all, l)
	}
	return all, nil
}

// CheckLimits returns an error if two limits count the same thing over the same period.
func CheckLimits(all []Limit) error {
	for i, l := range all {
		if slices.ContainsFunc(all[:i], func(o Limit) bool { return o.Kind() == l.Kind() }) {
			return fmt.Errorf("there are two limits of the same kind as %s: keep only one", l)
		}
	}
	return nil
}

// String returns the text that ParseLimit reads.
func (l Limit) String() string {
	period := "/m"
	if l.Per == PerDay {
		period = "/d"
	}

	switch l.Of {
	case LimitedStreams:
		return fmt.Sprintf("%d streams", l.Count)
	case LimitedTokens:
		return fmt.Sprintf("%d tokens%s", l.Count, period)
	}
	return fmt.Sprint(l.Count) + period
}

// MarshalText returns the same text as String.
func (l Limit) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText reads a limit with ParseLimit.
func (l *Limit) UnmarshalText(text []byte) (err error) {
	*l, err = ParseLimit(string(text))
	return err
}

// LimitError is the error for a request that would exceed a limit.
type LimitError struct {
	Quota
	Who string // such as "alice" or "the key 2ikx…"
}

func (e *LimitError) Error() string {
	if e.Limit.Of == LimitedStreams {
		return fmt.Sprintf("%s has reached the concurrency limit of %s", e.Who, e.Limit)
	}

	kind := "rate limit"
	if e.Limit.Per == PerDay {
		kind = "daily quota"
	}
	wait := max(time.Second, e.Reset.Round(time.Second))
	return fmt.Sprintf("%s has reached the %s of %s; try again in %s", e.Who, kind, e.Limit, wait)
}

// Quota is the unused part of a limit.
type Quota struct {
	Limit     Limit // the zero Limit if there is no limit
	Remaining int64
	Reset     time.Duration // time until Remaining grows
}

// Spent is the cost of a prompt.
type Spent struct {
	PromptTokens, OutputTokens int64
	Took                       time.Duration
	SentToFallback             bool // the prompt was sent to a fallback provider
}

// RateLimitAddress returns the address under which a client without a valid key is rate limited. For IPv6 it is the /64 network, because one
// client can use any address in it.
func RateLimitAddress(address string) string {
	addr, err := netip.ParseAddr(strings.Trim(address, "[]"))
	if err != nil {
		return address
	}

	addr = addr.Unmap().WithZone("")
	if addr.Is4() {
		return addr.String()
	}

	// Prefix cannot fail, because an IPv6 address has more than 64 bits.
	network, _ := addr.Prefix(64)
	return network.String()
}
