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
	// silentFor is how long a silent node must have counted as dead before it gets an incident. It may only be very busy.
	silentFor = 5 * time.Second
	// sameMoment is the maximum difference between the last heartbeats of nodes that went away because of the same fault.
	sameMoment = 5 * time.Second
	// At most maxSymptoms symptoms are accepted from one node, and maxText bytes of each text.
	maxSymptoms = 32
	maxText     = 200
)

// unreachable returns a finding for each node that has died, and one for all nodes that cannot be reached because of the network.
// A node is not missed if somebody stopped it, if it is asleep, or if it comes and goes.
func (f Facts) unreachable() (found []*finding) {
	isReconnecting := f.HasJustResumed
	if f.isAlone() {
		found = f.unreachableWhileAlone()
	} else {
		found = f.deadOrPartitioned()
		isReconnecting = isReconnecting || f.wasJustAlone()
	}

	// While this node is reconnecting, the silence of the others is no new evidence.
	for _, fault := range found {
		fault.stale = isReconnecting
	}
	return found
}

// deadOrPartitioned decides for each missed node whether it has died, or is cut off by the network.
func (f Facts) deadOrPartitioned() (found []*finding) {
	var silent []*cluster.Node
	reachesAny := false
	for _, n := range f.View.Nodes {
		if n.ID == f.View.Self {
			continue
		}
		switch {
		case f.isSurelyDead(n):
			reachesAny = true
			found = append(found, f.dead(n))
		case f.isMissed(n):
			silent = append(silent, n)
		case n.Condition != cluster.Dead:
			reachesAny = true
		}
	}

	// A node is cut off if its relay is gone. But if both vanished at once and no node is left, this one may be cut off instead.
	var cutOff, unexplained []*cluster.Node
	for _, n := range silent {
		relay := f.lostRelay(n.ID)
		vanishedWithRelay := relay != nil && f.isMissed(relay) && vanishedTogether(n, relay)
		if relay == nil || (vanishedWithRelay && !reachesAny) {
			unexplained = append(unexplained, n)
		} else {
			cutOff = append(cutOff, n)
		}
	}

	// The network is also to blame if several nodes vanished at the same moment, or if another node still reaches the node.
	slices.SortStableFunc(unexplained, func(a, b *cluster.Node) int { return b.LastSeen.Compare(a.LastSeen) })
	for i, n := range unexplained {
		if vanishedWithAnother(unexplained, i) || f.inPartition(n) || f.reachedBy(n) != nil {
			cutOff = append(cutOff, n)
			continue
		}
		dead := f.dead(n)
		dead.mustLast = silentFor
		found = append(found, dead)
	}
	if len(cutOff) == 0 {
		return found
	}

	// If the last remaining nodes vanished together, it is this node that is cut off.
	partition := f.partition(cutOff)
	if !reachesAny && vanishedWithAnother(unexplained, 0) {
		partition.explains = partition.Machines
		partition.Machines = affected(f.View.SelfNode())
	}
	return append(found, partition)
}

// isSurelyDead reports whether a node is dead for a reason other than the network: its release is too old to talk to, its machine
// refuses connections, or it was already dead before this node restarted.
func (f Facts) isSurelyDead(n *cluster.Node) bool {
	if n.RunsOldRelease() {
		return true
	}
	if !f.isMissed(n) {
		return false
	}
	return n.Cause == cluster.CauseRefused || (!hasReported(n) && f.deathOf(n.ID) != nil)
}

// hasReported reports whether n has described itself since this node started.
func hasReported(n *cluster.Node) bool { return n.Boot != 0 }

// deathOf returns the open incident about a node's death, or nil.
func (f Facts) deathOf(id cluster.NodeID) *cluster.Incident {
	return f.Open[incidentID(cluster.NodeDead, string(id))]
}

// vanishedWithAnother reports whether nodes[i] was last heard at the same moment as another of the nodes, which are sorted by that time.
func vanishedWithAnother(nodes []*cluster.Node, i int) bool {
	withPrevious := i > 0 && vanishedTogether(nodes[i-1], nodes[i])
	withNext := i+1 < len(nodes) && vanishedTogether(nodes[i], nodes[i+1])
	return withPrevious || withNext
}

// partition returns the finding for nodes that the network has cut off. It dates from when the last node in the list was last heard.
func (f Facts) partition(cutOff []*cluster.Node) *finding {
	since := cutOff[len(cutOff)-1].LastSeen
	slices.SortFunc(cutOff, func(a, b *cluster.Node) int { return cmp.Compare(a.Name, b.Name) })
	partition := newFinding(cluster.Partition, "", affected(cutOff...))
	partition.Since = since
	partition.mustLast = silentFor

	// A single node may have died after all, and the others may just not have noticed yet.
	if len(cutOff) == 1 {
		partition.mustLast = 2 * silentFor
	}

	for _, n := range cutOff {
		partition.evidence = append(partition.evidence, "no heartbeat from "+n.Name)
		if relay := f.View.Node(f.Relays[n.ID]); relay != nil {
			partition.evidence = append(partition.evidence, n.Name+" was reached through the relay "+relay.Name)
		}
		if by := f.reachedBy(n); by != nil {
			partition.evidence = append(partition.evidence, by.Name+" can still reach "+n.Name)
		}
	}
	return partition
}

// lostRelay returns the relay through which a machine was reached, if the relay is away and the machine had not died before. Else it
// returns nil.
func (f Facts) lostRelay(id cluster.NodeID) *cluster.Node {
	relay := f.View.Node(f.Relays[id])
	if relay != nil && relay.Condition != cluster.Alive && f.deathOf(id) == nil {
		return relay
	}
	return nil
}

// dead returns the finding that a node has died.
func (f Facts) dead(n *cluster.Node) *finding {
	dead := newFinding(cluster.NodeDead, "", affected(n), string(n.ID))
	dead.Since = n.LastSeen

	// The reason is taken only at first. Later it merely says how long the node has been silent.
	if n.Why != "" && f.Open[dead.ID] == nil {
		dead.evidence = []string{"no heartbeat from " + n.Name + ": " + Clean(n.Why)}
	}
	return dead
}

// isStillMissed reports whether an open incident, which may be nil, names a node that has not been heard since. That the incident is open
// does not prove this, because it is closed only a little after the node's return.
func isStillMissed(n *cluster.Node, open *cluster.Incident) bool {
	if open == nil || !within(affected(n), open.Machines) {
		return false
	}
	wasHeard := hasReported(n) && n.LastSeen.After(open.Confirmed)
	return !wasHeard
}

func (f Facts) isStillDead(n *cluster.Node) bool {
	return isStillMissed(n, f.deathOf(n.ID))
}

// isMissed reports whether a node is away although it should not be.
func (f Facts) isMissed(n *cluster.Node) bool {
	if n.MayVanish() {
		return false
	}

	// Once missed, a node stays so until it is back.
	saidGoodbye := n.Leaving && hasReported(n)
	wasMissed := isStillMissed(n, f.Open[string(cluster.Partition)]) || f.isStillDead(n)
	if !saidGoodbye && n.Condition != cluster.Alive && wasMissed {
		return true
	}

	// After a restart of this node, the View marks each node that it has not heard yet as Leaving, as if it had stopped cleanly.
	// A node that is known to stay on is missed anyway.
	shouldHaveReported := !hasReported(n) && n.StaysOn
	return n.Lost() && (!n.Leaving || shouldHaveReported)
}

// inPartition reports whether the machine is a part of the partition that is open now.
func (f Facts) inPartition(n *cluster.Node) bool {
	open := f.Open[string(cluster.Partition)]
	return open != nil && within(affected(n), open.Machines)
}

// vanishedTogether reports whether two machines were last heard at the same moment.
func vanishedTogether(a, b *cluster.Node) bool {
	return !a.LastSeen.IsZero() && a.LastSeen.Sub(b.LastSeen).Abs() <= sameMoment
}

// reachedBy returns a machine that is still connected to n, or nil.
func (f Facts) reachedBy(n *cluster.Node) *cluster.Node {
	for _, other := range f.View.Nodes {
		_, isConnected := other.PeerAddrs[n.ID]
		if isConnected && other.ID != f.View.Self && other.Condition == cluster.Alive {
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
	cluster.PullFailed, cluster.UpdateFailed, cluster.GarbageOutput, cluster.ModelsLost,
}

// symptoms returns findings for what a node reports about itself. The node may be wrong or malicious, so everything is bounded, and its
// timestamps are ignored.
func (f Facts) symptoms(n *cluster.Node) (found []*finding) {
	for _, s := range n.Symptoms[:min(len(n.Symptoms), maxSymptoms)] {
		mayBeBadModel := s.Class == cluster.GarbageOutput && s.Cause != cluster.CauseWorksElsewhere
		if slices.Contains(selfReportedClasses, s.Class) && !mayBeBadModel {
			found = append(found, findingForSymptom(n, s))
		}
	}

	isEngineDown := n.Engine != nil && n.Engine.Condition == cluster.EngineDown
	isCrash := func(fault *finding) bool { return fault.Class == cluster.EngineCrashed }
	if isEngineDown && !slices.ContainsFunc(found, isCrash) {
		found = append(found, f.engineDown(n))
	}

	// An update also stops an engine, so a crash raises no alarm at first.
	for _, fault := range found {
		if isCrash(fault) {
			fault.gracePeriod = time.Minute
		}
	}
	return found
}

func findingForSymptom(n *cluster.Node, s cluster.Symptom) *finding {
	model := cleanModel(s.Model)
	var fault *finding
	switch {
	case s.Class == cluster.PromptTruncated:
		// The entry node that reports this is healthy, and one incident covers all models.
		fault = newFinding(s.Class, model, nil)
	case s.Class == cluster.PullFailed || s.Class == cluster.UpdateFailed:
		// The node that began the download is healthy too, but each model gets its own incident.
		fault = newFinding(s.Class, model, nil, model)
	case s.Class == cluster.ModelFails && model != "":
		// One incident covers all nodes on which the model fails.
		fault = newFinding(s.Class, model, affected(n), model)
	default:
		fault = newFinding(s.Class, model, affected(n), string(n.ID))
	}
	fault.reported = []cluster.Symptom{s}

	// Many laptops are built to run at their thermal limit.
	isWarmLaptop := s.Class == cluster.Overheating && n.Portable
	if isWarmLaptop || s.Past {
		fault.Severity = cluster.Notice
	}
	if text := Clean(s.Text); text != "" {
		fault.evidence = []string{n.Name + ": " + text}
	}
	return fault
}

// engineDown returns the finding for an engine that is down although its node reports no crash.
func (f Facts) engineDown(n *cluster.Node) *finding {
	down := newFinding(cluster.EngineCrashed, "", affected(n), string(n.ID))
	down.mustLast = 30 * time.Second
	if f.Open[down.ID] == nil {
		down.evidence = []string{n.Name + ": " + Clean(n.Engine.Why)}
	}

	// An engine without a version has never responded, so it may not be installed.
	if n.Engine.Version == "" {
		down.Severity = cluster.Notice
	}
	return down
}

// Clean returns the beginning of a text that another machine wrote, as one line.
func Clean(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), maxText)], "")

	// Backquotes are removed too, because they mark the commands in an incident's advice.
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == '`' {
			return ' '
		}
		return r
	}, text)
	return strings.Join(strings.Fields(text), " ")
}

// cleanModel returns the canonical name of a model, or "" if the name cannot be part of a command, or would be a link in a chat.
func cleanModel(name string) string {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:/-"
	if len(name) > maxText || strings.Trim(name, allowed) != "" {
		return ""
	}
	if strings.HasPrefix(name, "-") || strings.Contains(name, "//") {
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

// slow returns a finding for each slow engine. An engine's pace for a model is its present speed as a fraction of its usual speed,
// so a small machine is not compared with a large one. The pace is then compared with that of the other engines for the same model,
// so a change that slows all engines down is not blamed on one.
func (f Facts) slow() (found []*finding) {
	typical := f.typicalPaces()
	for _, n := range f.View.Nodes {
		slow := newFinding(cluster.Slow, "", affected(n), string(n.ID))
		var compared, uncompared []float64
		for model, pace := range paces(n) {
			if typical[model] > 0 {
				pace /= typical[model]
				compared = append(compared, pace)
			} else {
				uncompared = append(uncompared, pace)
			}
			if pace < fineAbove {
				slow.Models = append(slow.Models, model)
			}
		}
		slices.Sort(slow.Models)

		samples := compared
		if len(compared) == 0 {
			samples = uncompared
			slow.mustLast = slowAloneFor
		}

		isOpen := f.Open[slow.ID] != nil
		limit := slowBelow
		if isOpen {
			limit = fineAbove
		}

		// Without samples, the last verdict stands.
		slow.stale = len(samples) == 0
		isSlow := isOpen
		if !slow.stale {
			isSlow = median(samples) < limit
		}
		if isSlow {
			found = append(found, slow)
		}
	}
	return found
}

// typicalPaces returns the median pace of each model for which at least three engines report one.
func (f Facts) typicalPaces() map[string]float64 {
	byModel := map[string][]float64{}
	for _, n := range f.View.Nodes {
		for model, pace := range paces(n) {
			byModel[model] = append(byModel[model], pace)
		}
	}

	typical := map[string]float64{}
	for model, all := range byModel {
		if len(all) > 2 {
			typical[model] = median(all)
		}
	}
	return typical
}

// paces returns, by model, the current speed of a node's engine as a fraction of its usual speed.
func paces(n *cluster.Node) map[string]float64 {
	if n.Condition == cluster.Dead || len(n.Paces) == 0 {
		return nil
	}

	byModel := map[string]float64{}
	for _, p := range n.Paces[:min(len(n.Paces), maxSymptoms)] {
		model := cleanModel(p.Model)
		pace := p.Now / p.Usual

		// These comparisons also reject NaN.
		isPositive := p.Now > 0 && p.Usual > 0 && pace > 0
		if model != "" && isPositive && !math.IsInf(pace, 0) {
			byModel[model] = pace
		}
	}
	return byModel
}

// median returns the median, and sorts values in place.
func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}
