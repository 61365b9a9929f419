// Package exemption names and counts the conditions under which a generated test excuses a violation of one of its rules.
//
// Check the violation first, so that an exemption counts only what it has excused:
//
//	var entryNodeDied = exemption.New("entry-node-died", "No other node holds the client's connection.")
//
//	if hasFailed && !entryNodeDied.Applies(wasKilled) {
//		t.Error("the request has failed")
//	}
//
// Start reading at New.
package exemption

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
)

// Exemption is one condition that excuses a violation. It is safe for concurrent use.
type Exemption struct {
	reason  string
	applied atomic.Int64
}

// declared is written only while packages are initialized, so it needs no lock.
var declared = map[string]*Exemption{}

// New declares an exemption with a one-line reason. Call it only for a package-level variable. It panics if the name is taken.
func New(name, reason string) *Exemption {
	if declared[name] != nil {
		panic("two exemptions are named " + name)
	}
	declared[name] = &Exemption{reason: reason}
	return declared[name]
}

// Applies returns condition, and counts one excused violation if it is true.
func (e *Exemption) Applies(condition bool) bool {
	if condition {
		e.applied.Add(1)
	}
	return condition
}

// Grant counts one excused violation, for an exemption that was chosen before the violation was known. It returns false for nil.
func Grant(e *Exemption) bool { return e.Applies(e != nil) }

// Counts says how often each exemption has applied, by name. Processes exchange it as JSON.
type Counts map[string]int64

// Applied returns the counts of this process so far.
func Applied() Counts {
	counts := Counts{}
	for name, e := range declared {
		counts[name] = e.applied.Load()
	}
	return counts
}

// Add adds the counts of another process.
func (c Counts) Add(other Counts) {
	for name, n := range other {
		c[name] += n
	}
}

// String lists every declared exemption with its count and reason, including those that never applied.
func (c Counts) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		fmt.Fprintf(&b, "%8d %s: %s\n", c[name], name, declared[name].reason)
	}
	return b.String()
}
