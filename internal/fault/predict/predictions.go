package predict

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
)

const (
	maxPerNode = maxScored + len(signals) // forecasts that are taken from one machine

	// A node is expected to fail again after manyFailures within the probation period. One or two say little, because people pull plugs,
	// for example to try failover.
	probation    = 7 * 24 * time.Hour
	manyFailures = 3
	// failsAgain is the Risk of such a machine. It is a weight for routing, not a measured probability.
	failsAgain = 0.3

	// soon is how long before a predicted fault a node should stop getting new requests.
	soon = 10 * time.Minute
)

// failureClasses are the faults that count as failures of a machine.
var failureClasses = []cluster.FaultClass{cluster.NodeDead, cluster.GPULost, cluster.DiskFailing, cluster.Overheating}

// words are sentences without the full stop: what will happen, what the cluster does, and what a user could do.
type words struct{ what, cluster, advice string }

var vocabulary = map[cluster.FaultClass]words{
	cluster.OutOfMemory: {
		what:    "{machine} will run out of memory",
		cluster: "Shortly before that happens, requests are routed to other nodes that have the models",
		advice:  "Close programs on {machine}, or restart the one whose memory use keeps growing",
	},
	cluster.DiskFull: {
		what:    "A disk on {machine} will fill up",
		cluster: "{machine} gets no new replicas that do not fit on its disk",
		advice:  "Free up disk space on {machine}, or delete models there with `ollamamax place MODEL --remove {machine}`",
	},
	cluster.Overheating: {
		what:    "{machine} will overheat",
		cluster: "Shortly before that happens, requests are routed to other nodes that have the models",
		advice:  "Improve its cooling: the usual cause is dust or blocked airflow",
	},
	cluster.Slow: {
		what:    "{machine} will slow down to half of its usual speed",
		cluster: "Requests are routed to the node that will finish first, so {machine} gets fewer of them",
		advice:  "Find out which program is keeping {machine} busy",
	},
}

// List returns the predictions for all nodes, the soonest first. It also returns how many of the last forecasts were scored, at most
// maxScored, and how many of these came true. Other nodes may be wrong or malicious, so everything that they report is bounded.
func List(now time.Time, v *cluster.View, incidents []cluster.Incident) (all []cluster.Prediction, scored, cameTrue int) {
	// An empty list must be encoded as [], and not as null.
	all = []cluster.Prediction{}
	var ended []cluster.Forecast
	var mayFailAgain []cluster.Prediction

	for _, n := range v.Nodes {
		for _, f := range n.Forecasts[:min(len(n.Forecasts), maxPerNode)] {
			if _, known := vocabulary[f.Class]; !known {
				continue
			}

			hasEnded := !f.Ended.IsZero()
			isClockPlausible := f.Ended.Before(now.Add(time.Hour))
			if hasEnded && isClockPlausible {
				ended = append(ended, f)
			}
			if !hasEnded && n.Condition != cluster.Dead && f.Latest.After(now) {
				all = append(all, fromForecast(n, f))
			}
		}

		if failures := repeatedFailures(now, n, incidents); failures != nil {
			mayFailAgain = append(mayFailAgain, fromFailures(n, failures))
		}
	}
	slices.SortStableFunc(all, func(a, b cluster.Prediction) int { return a.Likely.Compare(b.Likely) })

	slices.SortFunc(ended, func(a, b cluster.Forecast) int { return b.Ended.Compare(a.Ended) })
	ended = ended[:min(len(ended), maxScored)]
	for _, f := range ended {
		if f.CameTrue {
			cameTrue++
		}
	}
	return append(all, mayFailAgain...), len(ended), cameTrue
}

// fromForecast puts a node's forecast about itself into words for users.
func fromForecast(n *cluster.Node, f cluster.Forecast) cluster.Prediction {
	texts := vocabulary[f.Class]
	fill := strings.NewReplacer("{machine}", n.Name)

	return cluster.Prediction{
		Machine:  cluster.Affected{ID: n.ID, Name: n.Name},
		Class:    f.Class,
		Since:    f.Since,
		Earliest: f.Earliest,
		Likely:   f.Likely,
		Latest:   f.Latest,
		What:     fill.Replace(texts.what),
		Evidence: incident.Clean(f.Text),
		Cluster:  fill.Replace(texts.cluster),
		Advice:   fill.Replace(texts.advice),
	}
}

// fromFailures predicts that a node with repeatedFailures fails again. That holds until too few of them are within the probation.
func fromFailures(n *cluster.Node, failures []cluster.Incident) cluster.Prediction {
	newest := failures[0]
	return cluster.Prediction{
		Machine:  cluster.Affected{ID: n.ID, Name: n.Name},
		Class:    newest.Class,
		Since:    *newest.Ended,
		Latest:   failures[manyFailures-1].Ended.Add(probation),
		What:     n.Name + " may fail again",
		Evidence: fmt.Sprintf("It has failed %d times in the last 7 days", len(failures)),
		Cluster:  "Requests are routed to other nodes if those are equally fast",
		Advice:   "Check its past faults with `ollamamax faults`, and make sure that their cause is fixed",
	}
}

// repeatedFailures returns a machine's failures within the probation, the newest first. It returns nil unless there are at least
// manyFailures.
func repeatedFailures(now time.Time, n *cluster.Node, incidents []cluster.Incident) (failures []cluster.Incident) {
	for _, i := range incidents {
		isRecent := i.Ended != nil && now.Sub(*i.Ended) < probation
		isOnlyThisNode := len(i.Machines) == 1 && i.Machines[0].ID == n.ID

		// An intermittent node may have incidents from nights before it counted as intermittent. Those are not failures.
		wasSwitchedOff := n.Intermittent && i.Class.IsLostContact()
		isFailure := !wasSwitchedOff && i.Severity != cluster.Notice && slices.Contains(failureClasses, i.Class)
		if isRecent && isOnlyThisNode && isFailure {
			failures = append(failures, i)
		}
	}

	if len(failures) < manyFailures {
		return nil
	}
	slices.SortFunc(failures, func(a, b cluster.Incident) int { return b.Ended.Compare(*a.Ended) })
	return failures
}

// Risk returns how likely a machine is to fail soon, from 0 to 1, in steps of a twentieth.
func Risk(now time.Time, n *cluster.Node, incidents []cluster.Incident) float64 {
	// The risks are combined as if they were independent. That of a forecast shrinks with the time until its fault.
	const riskIfDueNow = 0.85
	survives := 1.
	for _, f := range n.Forecasts[:min(len(n.Forecasts), maxPerNode)] {
		if f.Ended.IsZero() && f.Latest.After(now) && vocabulary[f.Class].what != "" {
			hours := max(f.Likely.Sub(now).Hours(), 0)
			survives *= 1 - riskIfDueNow/(1+hours)
		}
	}

	if repeatedFailures(now, n, incidents) != nil {
		survives *= 1 - failsAgain
	}
	return math.Round((1-survives)*20) / 20
}

// Imminent returns a symptom if this machine will probably be too hot or out of memory within minutes.
func (w *Watch) Imminent(now time.Time) []cluster.Symptom {
	causes := map[cluster.FaultClass]cluster.Cause{cluster.Overheating: cluster.CauseHeat, cluster.OutOfMemory: cluster.CauseLacksMemory}
	for _, f := range w.Forecasts() {
		cause, isHeatOrMemory := causes[f.Class]
		if f.Ended.IsZero() && isHeatOrMemory && f.Likely.Before(now.Add(soon)) {
			return []cluster.Symptom{{Class: cluster.Failing, Since: f.Since, Cause: cause, Text: f.Text}}
		}
	}
	return nil
}
