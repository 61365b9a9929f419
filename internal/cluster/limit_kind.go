package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// LimitKind is a Limit without its count. A key has at most one limit of each kind. Its text is "requests/m", "requests/d", "tokens/m",
// "tokens/d" or "streams".
type LimitKind struct {
	Of  Limited
	Per time.Duration
}

// Kind returns the kind of the limit.
func (l Limit) Kind() LimitKind { return LimitKind{Of: l.Of, Per: l.Per} }

// ParseLimitKind reads the text of a kind, or that of any limit of the kind, such as "5000/d".
func ParseLimitKind(text string) (LimitKind, error) {
	l, err := ParseLimit(text)
	if err != nil {
		l, err = ParseLimit("1 " + strings.TrimSpace(text))
	}
	if err != nil {
		return LimitKind{}, fmt.Errorf("%.40q is not a kind of limit: use requests/m, requests/d, tokens/m, tokens/d or streams", text)
	}
	return l.Kind(), nil
}

// String returns the text that ParseLimitKind reads.
func (k LimitKind) String() string {
	switch k.Per {
	case PerDay:
		return string(k.Of) + "/d"
	case time.Minute:
		return string(k.Of) + "/m"
	}
	return string(k.Of)
}

// ChangeLimits returns a copy of old without the kinds in remove, in which each limit of set has replaced the one of its kind.
func ChangeLimits(old, set []Limit, remove []LimitKind) []Limit {
	isReplaced := func(l Limit) bool {
		return slices.ContainsFunc(set, func(s Limit) bool { return s.Kind() == l.Kind() })
	}
	kept := slices.DeleteFunc(slices.Clone(old), func(l Limit) bool { return isReplaced(l) || slices.Contains(remove, l.Kind()) })
	return slices.Concat(kept, set)
}
