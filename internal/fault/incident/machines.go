package incident

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// silentFor is how long a silent machine must count as dead. It may only be very busy.
	silentFor = 5 * time.Second
	// sameMoment is the maximum difference between the last heartbeats of nodes that went away because of the same fault.
	sameMoment = 5 * time.Second
	// At most maxSymptoms symptoms are accepted from one node, and maxText bytes of each text.
	maxSymptoms = 32
	maxText     = 200
)

// away returns a finding for each machine that has died, and one for all machines that cannot be reached because of the network. A machine
// is not missed if somebody stopped it, if it is asleep, or if it comes and goes.
func (f Facts) away() (found []*finding) {
	isReconnecting := f.HasJustResumed
	if f.isAlone() {
		found = f.awayWhileAlone()
	} else {
		found = f.awayInCompany()
		isReconnecting = isReconnecting || f.wasJustAlone()
	}
	for _, fault := range found {
		fault.stale = isReconnecting
	}
	return found
}

func (f Facts) awayInCompany() (found []*finding) {
	var gone, apart []*cluster.Node
	others := 0 // that are still there
	for _, n := range f.View.Nodes {
		switch {
		case n.ID == f.View.Self:
		case n.RunsOldRelease(): // the network works
			others++
			found = append(found, f.dead(n))
		case f.missed(n) && (n.Cause == cluster.CauseRefused || (n.Boot == 0 && f.Open[incidentID(cluster.NodeDead, string(n.ID))] != nil)):
			// The network works. Boot is 0 after a restart of this node.
			others++
			found = append(found, f.dead(n))
		case f.missed(n):
			gone = append(gone, n)
		case n.Condition != cluster.Dead:
			others++
		}
	}
	gone = slices.DeleteFunc(gone, func(n *cluster.Node) bool {
		relay := f.lostRelay(n.ID)
		if relay == nil || (others == 0 && f.missed(relay) && together(n, relay)) { // then this machine may be the one that is cut off
			return false
		}
		apart = append(apart, n)
		return true
	})
	slices.SortStableFunc(gone, func(a, b *cluster.Node) int { return b.LastSeen.Compare(a.LastSeen) })
	atOnce := func(i int) bool { // whether another machine vanished at the same moment
		return (i > 0 && together(gone[i-1], gone[i])) || (i+1 < len(gone) && together(gone[i], gone[i+1]))
	}
	for i, n := range gone {
		if atOnce(i) || f.inPartition(n) || f.reachedBy(n) != nil {
			apart = append(apart, n)
			continue
		}
		dead := f.dead(n)
		dead.after = silentFor
		found = append(found, dead)
	}
	if len(apart) == 0 {
		return found
	}
	since := apart[len(apart)-1].LastSeen
	slices.SortFunc(apart, func(a, b *cluster.Node) int { return cmp.Compare(a.Name, b.Name) })
	partition := newFinding(cluster.Partition, "", affected(apart...))
	partition.Since, partition.after = since, silentFor
	if len(apart) == 1 {
		partition.after = 2 * silentFor // the others may not have noticed yet that the machine has died
	}
	for _, n := range apart {
		partition.evidence = append(partition.evidence, "no heartbeat from "+n.Name)
		if relay := f.View.Node(f.Relays[n.ID]); relay != nil {
			partition.evidence = append(partition.evidence, n.Name+" was reached through the relay "+relay.Name)
		}
		if by := f.reachedBy(n); by != nil {
			partition.evidence = append(partition.evidence, by.Name+" can still reach "+n.Name)
		}
	}
	if others == 0 && atOnce(0) { // this machine is cut off
		partition.explains, partition.Machines = partition.Machines, affected(f.View.SelfNode())
	}
	return append(found, partition)
}

// lostRelay returns the relay through which a machine was reached, if the relay is away and the machine had not died before. Else it
// returns nil.
func (f Facts) lostRelay(id cluster.NodeID) *cluster.Node {
	if relay := f.View.Node(f.Relays[id]); relay != nil && relay.Condition != cluster.Alive &&
		f.Open[incidentID(cluster.NodeDead, string(id))] == nil {
		return relay
	}
	return nil
}

func (f Facts) dead(n *cluster.Node) *finding {
	dead := newFinding(cluster.NodeDead, "", affected(n), string(n.ID))
	dead.Since = n.LastSeen
	if n.Why != "" && f.Open[dead.ID] == nil { // later, Why only says how long the node has been silent
		dead.evidence = []string{"no heartbeat from " + n.Name + ": " + Clean(n.Why)}
	}
	return dead
}

// isStillMissed reports whether an incident, which may be nil, names a node that has not been heard since. An incident stays open a little
// longer than that.
func isStillMissed(n *cluster.Node, open *cluster.Incident) bool {
	if open == nil || !within(affected(n), open.Machines) {
		return false
	}
	wasHeard := n.Boot != 0 && n.LastSeen.After(open.Confirmed)
	return !wasHeard
}

func (f Facts) isStillDead(n *cluster.Node) bool {
	return isStillMissed(n, f.Open[incidentID(cluster.NodeDead, string(n.ID))])
}

// missed reports whether a node is away although it should not be. Once missed, it stays so until it is back. After a restart of this
// node, the View assumes that each node that it has not heard yet has stopped cleanly. A node that is known to stay on is missed anyway.
func (f Facts) missed(n *cluster.Node) bool {
	if n.MayVanish() {
		return false
	}
	saidGoodbye := n.Leaving && n.Boot != 0
	wasMissed := isStillMissed(n, f.Open[string(cluster.Partition)]) || f.isStillDead(n)
	if !saidGoodbye && n.Condition != cluster.Alive && wasMissed {
		return true
	}
	return n.Lost() && (!n.Leaving || (n.Boot == 0 && n.StaysOn))
}

// inPartition reports whether the machine is a part of the partition that is open now.
func (f Facts) inPartition(n *cluster.Node) bool {
	open := f.Open[string(cluster.Partition)]
	return open != nil && within(affected(n), open.Machines)
}

// together reports whether two machines were last heard at the same moment.
func together(a, b *cluster.Node) bool {
	return !a.LastSeen.IsZero() && a.LastSeen.Sub(b.LastSeen).Abs() <= sameMoment
}

// reachedBy returns a machine that is still connected to n, or nil.
func (f Facts) reachedBy(n *cluster.Node) *cluster.Node {
	for _, other := range f.View.Nodes {
		if _, ok := other.PeerAddrs[n.ID]; ok && other.ID != f.View.Self && other.Condition == cluster.Alive {
			return other
		}
	}
	return nil
}

// selfReportedClasses are the classes that a machine can notice about itself. Slow is not one of them: that needs a comparison with the
// others.
var selfReportedClasses = []cluster.FaultClass{
	cluster.EngineCrashed, cluster.EngineFrozen, cluster.EngineStuck, cluster.GPULost, cluster.OffGPU, cluster.ModelFails,
	cluster.OutOfMemory, cluster.DiskFull, cluster.DiskFailing, cluster.Overheating, cluster.Failing, cluster.PromptTruncated,
	cluster.PullFailed, cluster.UpdateFailed, cluster.GarbageOutput,
}

// symptoms returns findings for what a node reports about itself. The node may be wrong or malicious, so everything is bounded, and its
// timestamps are ignored.
func (f Facts) symptoms(n *cluster.Node) (found []*finding) {
	down := n.Engine != nil && n.Engine.Condition == cluster.EngineDown
	for _, s := range n.Symptoms[:min(len(n.Symptoms), maxSymptoms)] {
		if !slices.Contains(selfReportedClasses, s.Class) {
			continue
		}
		mayBeBadModel := s.Class == cluster.GarbageOutput && s.Cause != cluster.CauseWorksElsewhere
		if mayBeBadModel {
			continue
		}
		down = down && s.Class != cluster.EngineCrashed
		model, scope := cleanModel(s.Model), string(n.ID)
		if s.Class == cluster.ModelFails && model != "" {
			scope = model
		}
		symptom := newFinding(s.Class, model, affected(n), scope)
		if s.Class == cluster.PromptTruncated { // the entry node is healthy, and one incident covers all models
			symptom = newFinding(s.Class, model, nil)
			symptom.reported = []cluster.Symptom{s}
		}
		if s.Class == cluster.PullFailed || s.Class == cluster.UpdateFailed { // the node that began the download is healthy too
			symptom = newFinding(s.Class, model, nil, model)
		}
		if s.Class == cluster.Overheating && n.Portable {
			symptom.Severity = cluster.Notice // many laptops are built to run at their limit
		}
		if text := Clean(s.Text); text != "" {
			symptom.evidence = []string{n.Name + ": " + text}
		}
		found = append(found, symptom)
	}
	if down { // and the machine has no symptom for it
		engine := newFinding(cluster.EngineCrashed, "", affected(n), string(n.ID))
		engine.after = 30 * time.Second
		if f.Open[engine.ID] == nil {
			engine.evidence = []string{n.Name + ": " + Clean(n.Engine.Why)}
		}
		if n.Engine.Version == "" { // it has never responded, so it may not be installed
			engine.Severity = cluster.Notice
		}
		found = append(found, engine)
	}
	for _, symptom := range found {
		if symptom.Class == cluster.EngineCrashed {
			symptom.calm = time.Minute // an update stops an engine too
		}
	}
	return found
}

// Clean returns the beginning of a text that another machine wrote, as one line.
func Clean(text string) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == '`' { // commands are in backquotes
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text[:min(len(text), maxText)], ""))
	return strings.Join(strings.Fields(text), " ")
}

// cleanModel returns the canonical name of a model, or "" if the name cannot be part of a command, or would be a link in a chat.
func cleanModel(name string) string {
	if len(name) > maxText || strings.HasPrefix(name, "-") || strings.Contains(name, "//") ||
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:/-") != "" {
		return ""
	}
	return cluster.CanonicalModel(name)
}

// An engine is slow if its speed is below slowBelow of what the other engines suggest, and stays slow until it is above fineAbove. With
// fewer than two engines to compare with, that must last for slowAloneFor, because the requests may be the cause.
//
// A higher slowBelow finds more slow engines, but also raises more false alarms. TestOneEngineOfEightThatIsTwiceAsSlowIsFound measures
// both.
const (
	slowBelow    = 0.60
	fineAbove    = 0.85
	slowAloneFor = 5 * time.Minute
)

// slow compares the present speed of each engine with its usual speed, and the quotient with that of the other engines, for the same model.
// So a change that slows all engines down is not blamed on one, and a small machine is not compared with a large one.
func (f Facts) slow() (found []*finding) {
	usual := map[string][]float64{} // the quotients of all engines, by model
	for _, n := range f.View.Nodes {
		for model, quotient := range paces(n) {
			usual[model] = append(usual[model], quotient)
		}
	}
	likely := map[string]float64{}
	for model, quotients := range usual {
		if len(quotients) > 2 {
			likely[model] = median(quotients)
		}
	}
	for _, n := range f.View.Nodes {
		slow := newFinding(cluster.Slow, "", affected(n), string(n.ID))
		open, limit := f.Open[slow.ID] != nil, slowBelow
		var compared, single []float64
		for model, quotient := range paces(n) {
			if of := likely[model]; of > 0 {
				quotient /= of
				compared = append(compared, quotient)
			} else {
				single = append(single, quotient)
			}
			if quotient < fineAbove {
				slow.Models = append(slow.Models, model)
			}
		}
		if len(compared) == 0 {
			compared, slow.after = single, slowAloneFor
		}
		if open {
			limit = fineAbove
		}
		if slow.stale = len(compared) == 0; (slow.stale && open) || (!slow.stale && median(compared) < limit) {
			slices.Sort(slow.Models)
			found = append(found, slow)
		}
	}
	return found
}

// paces returns, by model, the current speed of a node's engine as a fraction of its usual speed.
func paces(n *cluster.Node) map[string]float64 {
	if n.Condition == cluster.Dead || len(n.Paces) == 0 {
		return nil
	}
	quotients := map[string]float64{}
	for _, p := range n.Paces[:min(len(n.Paces), maxSymptoms)] {
		quotient, model := p.Now/p.Usual, cleanModel(p.Model)
		if model != "" && p.Now > 0 && p.Usual > 0 && quotient > 0 && !math.IsInf(quotient, 0) { // NaN fails these comparisons
			quotients[model] = quotient
		}
	}
	return quotients
}

// median returns the median, and sorts values in place.
func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}
