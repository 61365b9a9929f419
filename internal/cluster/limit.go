package cluster

import (
	"fmt"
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
	LimitedTokens   Limited = "tokens"   // of prompts and answers
	LimitedStreams  Limited = "streams"  // answers that are being written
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

var limitForm = regexp.MustCompile(`^([0-9]+)([kM]?)(?: ?(requests|tokens))?/([md])$|^([0-9]+) ?streams$`)

// ParseLimit reads the text of a limit. "k" stands for thousand and "M" for million.
func ParseLimit(text string) (Limit, error) {
	parts := limitForm.FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return Limit{}, fmt.Errorf("%.40q is no limit: write it like 600/m, 5000/d, 100k tokens/m, 2M tokens/d or 4 streams", text)
	}
	l := Limit{Of: LimitedRequests, Per: time.Minute}
	if parts[3] == "tokens" {
		l.Of = LimitedTokens
	}
	if parts[4] == "d" {
		l.Per = PerDay
	}
	digits := parts[1]
	if parts[5] != "" {
		l, digits = Limit{Of: LimitedStreams}, parts[5]
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	unit := map[string]int64{"": 1, "k": 1e3, "M": 1e6}[parts[2]]
	if err != nil || n < 1 || n > 1e12/unit {
		return Limit{}, fmt.Errorf("%.40q is no limit: the number is from 1 to 1000000M", text)
	}
	l.Count = n * unit
	return l, nil
}

// CheckLimits returns an error if two limits are of one kind.
func CheckLimits(all []Limit) error {
	for i, l := range all {
		if slices.ContainsFunc(all[:i], func(o Limit) bool { return o.Of == l.Of && o.Per == l.Per }) {
			return fmt.Errorf("there are two limits like %s: give one of them", l)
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

// MarshalText returns String.
func (l Limit) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText is ParseLimit.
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
		return fmt.Sprintf("%s has %s already, which is the limit", e.Who, e.Limit)
	}
	return fmt.Sprintf("%s has reached the limit of %s; try again in %s", e.Who, e.Limit, max(time.Second, e.Reset.Round(time.Second)))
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
}

// Neighbours returns the address by which a client without a valid key is limited. For IPv6 it is the /64 network,
// because one customer has all its addresses.
func Neighbours(address string) string {
	addr, err := netip.ParseAddr(strings.Trim(address, "[]"))
	if err != nil {
		return address
	}
	if addr = addr.Unmap().WithZone(""); addr.Is4() {
		return addr.String()
	}
	network, _ := addr.Prefix(64) // never too long
	return network.String()
}
