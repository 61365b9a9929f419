package incident

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// clockSlack is how far the clocks of two nodes that have seen a fault may differ. It never makes one record of two incidents on the same
// node, because those are at least reopenWithin apart.
const clockSlack = reopenWithin / 2

// Closed returns the faults that are over. It leaves out announcements.
func Closed(all []cluster.Incident) []cluster.Incident {
	return slices.DeleteFunc(slices.Clone(all), func(i cluster.Incident) bool { return i.Ended == nil || isAnnouncement(i) })
}

// History returns a node's own open incidents, and then one record of each fault that it or another node has seen end, the
// newest first. Every node chooses the same records. The result is for users: repairs rely only on a node's own evidence.
func History(own, others []cluster.Incident) []cluster.Incident {
	list := []cluster.Incident{}
	byID := map[string][]cluster.Incident{}
	keep := func(i cluster.Incident) {
		list = append(list, i)
		byID[i.ID] = append(byID[i.ID], i)
	}

	for _, i := range own {
		if i.Ended == nil {
			keep(i)
		}
	}
	open := len(list)

	// Records that have the same id and overlap in time are about the same fault, and only the best one is kept.
	records := Closed(slices.Concat(own, others))
	slices.SortFunc(records, bestFirst)
	for _, i := range records {
		overlaps := func(kept cluster.Incident) bool { return !endedBefore(kept, i) && !endedBefore(i, kept) }
		if !slices.ContainsFunc(byID[i.ID], overlaps) {
			keep(i)
		}
	}

	slices.SortStableFunc(list[open:], func(a, b cluster.Incident) int { return b.Ended.UTC().Compare(*a.Ended) })
	return list[:min(len(list), open+maxClosed)]
}

func endedBefore(a, b cluster.Incident) bool {
	return a.Ended != nil && b.Noticed.UTC().Sub(*a.Ended) > clockSlack
}

// bestFirst prefers the record that saw a fault return most often, and then the earliest end: a node that was switched off
// closes its record only when it starts again. UTC drops the monotonic clock, which only a node's own records have.
func bestFirst(a, b cluster.Incident) int {
	returns := func(i cluster.Incident) int { return (&entry{Incident: i}).recurrences() }
	return cmp.Or(
		cmp.Compare(returns(b), returns(a)),
		a.Ended.UTC().Compare(*b.Ended),

		// The rest only breaks ties, so that every node chooses the same record.
		a.Since.UTC().Compare(b.Since),
		a.Noticed.UTC().Compare(b.Noticed),
		cmp.Compare(a.ID, b.ID),
		cmp.Compare(a.What, b.What),
		cmp.Compare(a.Cause, b.Cause),
		cmp.Compare(a.Cluster, b.Cluster),
		slices.CompareFunc(a.Timeline, b.Timeline, func(a, b cluster.IncidentEvent) int {
			return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Text, b.Text))
		}),
	)
}
