package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// A result has at most maxGroups groups. Further ones are summed under the name othersGroup.
const (
	maxGroups   = 100
	othersGroup = "(others)"
)

// result collects what a Query finds: the newest entries, and the points for charts. A point holds the sums of one group (a node, model
// or user) in one step of time. The memory of a result does not grow with the number of requests.
type result struct {
	api.History
	q      Query
	cutoff time.Time                              // entries up to this time are too old to be among the newest q.Limit
	groups map[string]map[int64]*api.HistoryPoint // points by group, then by the number of the step
}

func newResult(q Query) *result {
	r := &result{q: q, groups: map[string]map[int64]*api.HistoryPoint{}}
	r.Since = q.Since.UTC()
	r.Until = q.Until.UTC()
	r.Entries = []api.HistoryEntry{}
	r.Points = []api.HistoryPoint{}
	r.Gaps = []api.HistoryGap{}
	if q.Gain != "" {
		r.Gains = &api.Gains{}
	}
	return r
}

// addGap records why some or all of a node's requests are missing from the result.
func (r *result) addGap(node, reason string) {
	r.Gaps = append(r.Gaps, api.HistoryGap{Node: node, Reason: reason})
}

// add counts an entry that matches the query.
func (r *result) add(e *api.HistoryEntry) {
	hideStoredKeys(e)

	r.Total++
	r.addGains(&e.Gains)
	if r.q.Limit > 0 && e.At.After(r.cutoff) {
		r.listEntry(*e)
	}
	if r.q.By == "" {
		return
	}

	p := api.HistoryPoint{
		At:           e.At,
		Group:        r.q.group(e),
		Requests:     1,
		Loads:        e.Loads,
		PromptTokens: e.PromptTokens,
		OutputTokens: e.OutputTokens,
	}
	if isError(e) {
		p.Errors = 1
	}

	// Only requests that were timed count towards the average latency and speed.
	if e.FirstTokenMS > 0 {
		p.FirstTokens = 1
		p.FirstTokenMS = e.FirstTokenMS
	}
	if len(e.Work) == 0 {
		addSpeed(&p, e.OutputTokens, e.GenerateMS)
	}

	// The other nodes get the tokens of their own work, and the one that has finished the request gets the rest.
	for _, part := range e.Work {
		if r.q.By != "node" || part.Node == e.Node {
			addSpeed(&p, part.OutputTokens, part.GenerateMS)
			continue
		}
		other := api.HistoryPoint{
			At:           e.At,
			Group:        part.Node,
			PromptTokens: min(part.PromptTokens, p.PromptTokens),
			OutputTokens: min(part.OutputTokens, p.OutputTokens),
		}
		addSpeed(&other, part.OutputTokens, part.GenerateMS)
		r.addPoint(other)
		p.PromptTokens -= other.PromptTokens
		p.OutputTokens -= other.OutputTokens
	}
	r.addPoint(p)
}

// addSpeed counts tokens towards a point's mean speed, if they were timed.
func addSpeed(p *api.HistoryPoint, tokens, generateMS int64) {
	if tokens > 0 && generateMS > 0 {
		p.TimedTokens += tokens
		p.GenerateMS += generateMS
	}
}

// listEntry adds an entry to the list of the newest ones.
func (r *result) listEntry(e api.HistoryEntry) {
	// The texts of a decoded entry would keep its whole block in memory, so they are copied.
	records := []fields{basicFields(&e), detailFields(&e)}
	for i := range e.Work {
		records = append(records, workFields(&e.Work[i]))
	}
	for _, record := range records {
		for _, text := range record.texts {
			if text != nil {
				*text = strings.Clone(*text)
			}
		}
	}

	// The list may grow to twice the limit, so that it need not be sorted for every entry.
	r.Entries = append(r.Entries, e)
	if len(r.Entries) >= 2*r.q.Limit {
		r.trim()
		r.cutoff = r.Entries[r.q.Limit-1].At
	}
}

// trim sorts the entries, newest first, and drops those beyond the limit.
func (r *result) trim() {
	slices.SortStableFunc(r.Entries, func(a, b api.HistoryEntry) int { return b.At.Compare(a.At) })
	r.Entries = r.Entries[:min(len(r.Entries), max(0, r.q.Limit))]
}

// point returns the sums for a group and the step that contains a time.
func (r *result) point(group string, at time.Time) *api.HistoryPoint {
	if len(r.groups) >= maxGroups && r.groups[group] == nil {
		group = othersGroup
	}
	steps := r.groups[group]
	if steps == nil {
		steps = map[int64]*api.HistoryPoint{}
		r.groups[strings.Clone(group)] = steps
	}

	var step int64
	if r.q.Step > 0 {
		step = min(int64(at.Sub(r.Since)/r.q.Step), maxSteps)
	}
	if steps[step] == nil {
		steps[step] = &api.HistoryPoint{At: r.Since.Add(time.Duration(step) * r.q.Step), Group: strings.Clone(group)}
	}
	return steps[step]
}

// addPoint adds the figures of p to the point of its group and step.
func (r *result) addPoint(p api.HistoryPoint) {
	to := r.point(p.Group, p.At)
	to.Requests += p.Requests
	to.Errors += p.Errors
	to.Loads += p.Loads
	to.PromptTokens += p.PromptTokens
	to.OutputTokens += p.OutputTokens
	to.FirstTokenMS += p.FirstTokenMS
	to.FirstTokens += p.FirstTokens
	to.TimedTokens += p.TimedTokens
	to.GenerateMS += p.GenerateMS
}

// merge adds the result of one node.
func (r *result) merge(part api.History) {
	r.Total += part.Total
	r.addGains(part.Gains)
	r.Entries = append(r.Entries, part.Entries...)
	r.Gaps = append(r.Gaps, part.Gaps...)
	for _, p := range part.Points {
		r.addPoint(p)
	}
}

// finish sorts and returns the result. Call it only once.
func (r *result) finish() api.History {
	r.trim()
	for _, steps := range r.groups {
		for _, p := range steps {
			r.Points = append(r.Points, *p)
		}
	}

	slices.SortFunc(r.Points, func(a, b api.HistoryPoint) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Group, b.Group)) })
	slices.SortFunc(r.Gaps, func(a, b api.HistoryGap) int { return cmp.Compare(a.Node, b.Node) })
	return r.History
}
