package history

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	maxEntries = 1000 // highest Query.Limit
	maxSteps   = 200  // highest number of steps in a period

	// Dates are accepted from minYear to maxYear.
	minYear = 1970
	maxYear = 2199
)

// results are the values that Query.Result may have.
var results = []string{
	api.ResultDone, api.ResultCancelled, api.ResultRejected, api.ResultLimited, api.ResultUnavailable, api.ResultFailed, api.AnyError,
}

// Query selects requests. An empty text matches all.
type Query struct {
	Since  time.Time     `json:"since"`
	Until  time.Time     `json:"until"`
	User   string        `json:"user"` // or the address of a client without a key
	Model  string        `json:"model"`
	Node   string        `json:"node"`
	Result string        `json:"result"`
	Gain   string        `json:"gain"`
	Limit  int           `json:"limit"` // number of entries to list
	By     string        `json:"by"`    // "node", "model" or "user" also sums the requests by that field
	Step   time.Duration `json:"step"`  // divides the sums into steps of this length; 0 means one step for the whole period
	Owner  *Owner        `json:"owner"`

	otherNodes []string // the names of all nodes but the one that searches
}

// Owner limits a Query to the caller's own requests. Callers without a user are told apart by their address.
type Owner struct {
	User   string   `json:"user"`
	Client string   `json:"client"`
	Models []string `json:"models"` // the patterns of a restricted key
}

func (o *Owner) owns(e *api.HistoryEntry) bool {
	isSender := e.User == o.User && (o.User != "" || e.Client == o.Client)
	return isSender && cluster.Caller{Models: o.Models}.MayUse(e.Model)
}

// ParseQuery reads the parameters of GET /api/v1/history.
func ParseQuery(v url.Values, now time.Time) (q Query, err error) {
	q = Query{
		User:   v.Get("user"),
		Model:  cluster.CanonicalModel(v.Get("model")),
		Node:   v.Get("node"),
		Result: v.Get("result"),
		Gain:   v.Get("gain"),
		By:     v.Get("by"),
	}

	q.Since, q.Until, err = parsePeriod(v.Get("since"), v.Get("until"), now)
	if err != nil {
		return q, err
	}
	q.Limit, err = strconv.Atoi(cmp.Or(v.Get("limit"), "50"))
	if err != nil || q.Limit < 0 || q.Limit > maxEntries {
		return q, fmt.Errorf("limit is %q: use a number from 0 to %d", v.Get("limit"), maxEntries)
	}
	q.Step, err = cluster.ParseDuration(cmp.Or(v.Get("step"), "0s"))
	shortestStep := q.Until.Sub(q.Since) / maxSteps
	invalidStep := err != nil || (q.Step != 0 && q.Step < shortestStep)

	switch {
	case !q.Since.Before(q.Until):
		return q, errors.New("since must be earlier than until")
	case invalidStep:
		return q, fmt.Errorf("step is %q: use a duration such as 1h that gives at most %d steps", v.Get("step"), maxSteps)
	case q.Result != "" && !slices.Contains(results, q.Result):
		return q, fmt.Errorf("result is %q: use one of %s", q.Result, strings.Join(results, ", "))
	case q.Gain != "" && !slices.Contains(gainFilters, q.Gain):
		return q, fmt.Errorf("gain is %q: use one of %s", q.Gain, strings.Join(gainFilters, ", "))
	case !slices.Contains([]string{"", "node", "model", "user"}, q.By):
		return q, fmt.Errorf("cannot group by %q: use node, model or user", q.By)
	}
	return q, nil
}

// parsePeriod reads the two ends of a period. If they are "", the period ends now, and begins a day before its end.
func parsePeriod(sinceText, untilText string, now time.Time) (since, until time.Time, err error) {
	// The end is exclusive, so it lies just after now to include the requests of this millisecond.
	until = now.Add(time.Millisecond)
	if untilText != "" {
		until, err = parseTime(untilText, now, latestEnd(sinceText, now))
	}
	if err != nil || sinceText == "" {
		return until.Add(-24 * time.Hour), until, err
	}

	// As the start, a time of day means its last occurrence before the end.
	latestStart := until.Add(-time.Nanosecond).In(now.Location())
	since, err = parseTime(sinceText, now, latestStart)
	return since, until, err
}

// latestEnd returns the latest moment that a time of day can mean as the end of a period.
func latestEnd(sinceText string, now time.Time) time.Time {
	// Two times of day, such as 22:00 to 06:00, mean the last such period that has begun. It ends within a day of its start.
	if begin, isClock := lastOccurrence(sinceText, now); isClock {
		return begin.AddDate(0, 0, 1)
	}

	// Otherwise the end is today, unless that is more than 12 hours ahead. It is then yesterday.
	tonight := time.Date(now.Year(), now.Month(), now.Day(), 23, 59, 0, 0, now.Location())
	return slices.MinFunc([]time.Time{tonight, now.Add(12 * time.Hour)}, time.Time.Compare)
}

// lastOccurrence returns the latest moment up to end with a time of day such as 22:00. It returns false for any other text.
func lastOccurrence(text string, end time.Time) (time.Time, bool) {
	clock, err := time.Parse("15:04", text)
	if err != nil {
		return time.Time{}, false
	}

	at := time.Date(end.Year(), end.Month(), end.Day(), clock.Hour(), clock.Minute(), 0, 0, end.Location())
	if at.After(end) {
		at = at.AddDate(0, 0, -1)
	}
	return at, true
}

// parseTime reads a date, an age such as 2h, or a time of day, which means its latest occurrence up to end.
// The zone is that of now.
func parseTime(text string, now, end time.Time) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04", time.DateOnly} {
		at, err := time.ParseInLocation(layout, text, now.Location())
		if err == nil && at.Year() >= minYear && at.Year() <= maxYear {
			return at, nil
		}
	}

	if at, isClock := lastOccurrence(text, end); isClock {
		return at, nil
	}

	age, err := cluster.ParseDuration(text)
	if err != nil || age < 0 {
		return now, fmt.Errorf("%q is not a time: use a form such as 2h, 7d, 22:00 or 2026-12-24T22:00", text)
	}
	return now.Add(-age), nil
}

func (q *Query) matches(e *api.HistoryEntry) bool {
	if q.Owner != nil && !q.Owner.owns(e) {
		return false
	}
	if e.At.Before(q.Since) || !e.At.Before(q.Until) {
		return false
	}

	passes := func(filter, value string) bool { return filter == "" || strings.EqualFold(filter, value) }
	hasWorked := passes(q.Node, e.Node) || slices.ContainsFunc(e.Work, func(w api.NodeWork) bool { return passes(q.Node, w.Node) })
	namesMatch := passes(q.User, cmp.Or(e.User, e.Client)) && passes(q.Model, e.Model) && hasWorked
	if !namesMatch || !hasGain(e.Gains, q.Gain) {
		return false
	}
	return passes(q.Result, e.Result) || (q.Result == api.AnyError && isError(e))
}

func isError(e *api.HistoryEntry) bool {
	return e.Result != api.ResultDone && e.Result != api.ResultCancelled
}

// group returns the name under which an entry is summed.
func (q *Query) group(e *api.HistoryEntry) string {
	switch q.By {
	case "node":
		return e.Node
	case "model":
		return e.Model
	}
	return cmp.Or(e.User, e.Client)
}
