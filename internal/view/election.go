package view

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// longestElection is how long voters that hear each other may take to elect a leader. It allows for two rounds among busy machines, whose
// timeouts are four times the usual ones. After that, something else is wrong.
const longestElection = 10 * time.Second

// election tells an election, which passes by itself, from the loss of the quorum.
type election struct {
	began time.Time // since when a majority of the voters is alive without a leader; zero otherwise
}

// update takes a new View, and reports whether a leader can be expected soon.
func (e *election) update(v *cluster.View) bool {
	alive := 0
	for _, n := range v.Nodes {
		if n.Role == cluster.Voter && n.Condition == cluster.Alive && n.Apart == "" {
			alive++
		}
	}

	canElect := alive > v.Voters/2 && v.Apart == ""
	if v.Leader != "" || !canElect {
		e.began = time.Time{}
	} else if e.began.IsZero() {
		e.began = v.At
	}
	return e.isRunning()
}

func (e *election) isRunning() bool { return time.Since(e.began) < longestElection }
