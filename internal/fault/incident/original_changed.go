package incident

import "github.com/ollamamax/ollamamax/internal/cluster"

var originalChangedWords = words{
	severity: cluster.Warning,
	what:     "The files of the original of {model} on {machine} have changed",
	cause:    "Its owner may have edited them, or the disk may have damaged them",
	cluster:  "The cluster leaves them as they are, and does not replicate them. Requests are routed to intact replicas, if there are any",
	advice:   "To restore the files, run `ollamamax repair {first}` on {machine}. That undoes any edit, so save yours first",
}

// changedOriginals returns a finding for each original on a node whose files differ from their digests, so that each has its own command.
func changedOriginals(n *cluster.Node) (found []*finding) {
	for _, m := range n.Models {
		if !m.Damaged || m.Placed {
			continue
		}
		if name := cleanModel(m.Name); name != "" && len(found) < maxSymptoms {
			found = append(found, newFinding(cluster.OriginalChanged, name, affected(n), string(n.ID), name))
		}
	}
	return found
}
