package models

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// pullError is why a pull has not brought a model to its nodes.
type pullError struct {
	model       string
	nodes       []failedNode // at least one
	unreachable int          // how many of these nodes cannot be reached, and may still get the model
	// stopped is set if a user has cancelled a fetch, or has deleted the model.
	stopped bool
	// othersGotIt is set if other nodes got a replica, but the entry node did not. That counts as success if its engine cannot pull either.
	othersGotIt bool
}

// failedNode is a node that has not fetched the model.
type failedNode struct {
	name  string
	cause string
}

func (n failedNode) String() string { return fmt.Sprintf("node %s: %s", n.name, n.cause) }

// Error names a repeated cause once, because the nodes that wait for one download fail alike.
func (e *pullError) Error() string {
	haveSameCause := func(a, b failedNode) bool { return a.cause == b.cause }

	var texts []string
	for _, n := range slices.CompactFunc(slices.Clone(e.nodes), haveSameCause) {
		texts = append(texts, n.String())
	}
	return "pull " + e.model + ": " + strings.Join(texts, "; ")
}

// summarize turns the results of the nodes into that of the pull, which is nil if it has succeeded. errs[i] is the result of nodes[i].
func (m follower) summarize(request cluster.PlaceRequest, nodes []cluster.NodeID, errs []error) *pullError {
	failed := &pullError{model: request.Place.Model}
	entryNodeFailed := false
	for i, err := range errs {
		if err == nil {
			continue
		}

		id := nodes[i]
		failed.nodes = append(failed.nodes, failedNode{name: m.nameOf(id), cause: err.Error()})
		failed.stopped = failed.stopped || errors.Is(err, cluster.ErrChanged)
		entryNodeFailed = entryNodeFailed || id == request.EntryNode
		if m.asksLeader(id) && peercall.LeaderLost(err) {
			failed.unreachable++
		}
	}
	if len(failed.nodes) == 0 {
		return nil
	}

	// Success on some nodes is not enough for a strict request, or if the name still means another model on the user's machine.
	local, isHere := m.localModel(cluster.CanonicalModel(request.Place.Model))
	isOutdatedHere := request.EntryNode == m.deps.Self && isHere && local.Digest != *request.Place.Digest
	allFailed := len(failed.nodes) == len(nodes)
	if allFailed || request.Strict || isOutdatedHere {
		return failed
	}

	// Otherwise only the entry node matters, because the user expects the model there.
	if !entryNodeFailed {
		return nil
	}
	failed.othersGotIt = true
	return failed
}
