package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A new version goes to the nodes that have the old one. A node that is off, reserved or on battery keeps its place, and follows later.

// isOutdated reports whether the node has another version under the name, which the desired one may replace.
func (p *planner) isOutdated(c *candidate, w cluster.Desired) bool {
	if c.replica == nil || c.replica.Is(w.Digest) {
		return false
	}
	if c.excluded && !isPermanent(c.replica.Model) {
		return false // it is removed instead
	}
	return w.MayReplace(c.node.ID, c.replica.Model) && !p.mayBeVariant(c.replica.Model, w)
}

// mustPostpone reports whether a node cannot take a new version now, but is expected to do so later.
func (p *planner) mustPostpone(key string, w cluster.Desired, n *cluster.Node) bool {
	if p.versionRefusal(n, w.Digest) != "" {
		return false
	}
	if n.Condition == cluster.Dead || !inService(n) {
		return p.countsWhileOut(n, key, w.Digest)
	}
	isRestarting := n.Leaving || (n.Engine.Condition != cluster.EngineReady && !p.goneTooLong(n))
	return isRestarting || n.Unavailable != ""
}

// postponeOnBattery has the nodes on battery wait with an update, if another node can take it. A node that the
// user has named does not wait.
func postponeOnBattery(all []*candidate, w cluster.Desired) {
	isPluggedIn := func(c *candidate) bool { return c.refusal == "" && !c.postponed && !c.node.OnBattery }
	if !slices.ContainsFunc(all, isPluggedIn) {
		return
	}
	for _, c := range all {
		if c.outdated && c.refusal == "" && c.node.OnBattery && !c.isNamed(w) {
			c.postponed = true
		}
	}
}

// withUpdates adds the outdated replicas that no plan would remove as a surplus: the permanent ones, those that serve at night,
// one that is faster than all chosen nodes, and all while a chosen node is away. If all chosen nodes must wait, one more node gets the
// model now.
func withUpdates(chosen, others []*candidate, rank *ranking) []*candidate {
	mayBeOff := slices.ContainsFunc(chosen, func(c *candidate) bool { return c.node.Intermittent })
	slices.SortFunc(others, rank.compare)
	for _, c := range others {
		if !c.outdated || slices.Contains(chosen, c) {
			continue
		}
		servesAtNight := mayBeOff && isSteady(c)
		isFastest := !slices.ContainsFunc(chosen, func(other *candidate) bool { return other.rating.speed >= c.rating.speed })
		if servesAtNight || isFastest || isPermanent(c.replica.Model) {
			chosen = append(chosen, c)
		}
	}

	// No surplus is removed while a chosen node is away, and that may be one which was just added.
	isAway := slices.ContainsFunc(chosen, func(c *candidate) bool { return c.postponed || c.node.Condition == cluster.Dead })
	var ready []*candidate
	for _, c := range others {
		if slices.Contains(chosen, c) {
			continue
		}
		if c.outdated && isAway {
			chosen = append(chosen, c)
		} else if !c.postponed {
			ready = append(ready, c)
		}
	}

	canBegin := slices.ContainsFunc(chosen, func(c *candidate) bool { return !c.postponed })
	if canBegin || len(ready) == 0 {
		return chosen
	}
	return append(chosen, ready[0])
}

// excludedUpdates returns the nodes that get a new version now, although the placement excludes them. They are never among the chosen
// nodes, because their replicas do not stand in for those that the placement asks for.
func excludedUpdates(all []*candidate) (updates []*candidate) {
	for _, c := range all {
		if c.canFollow {
			updates = append(updates, c)
		}
	}
	return updates
}

// followLater counts the nodes that get a new version when they are available again, also those whose replicas no longer count.
func followLater(all []*candidate) (count int) {
	for _, c := range all {
		if c.postponed || (c.outdated && c.node.Condition == cluster.Dead) {
			count++
		}
	}
	return count
}
