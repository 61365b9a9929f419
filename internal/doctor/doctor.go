// Package doctor has the rules of `ollamamax doctor`. It turns what the API tells about a cluster into findings with remedies.
//
// It sends no requests and changes nothing: the command and GET /api/v1/doctor collect the values. The package also describes the state of
// a node, its engine and its GPUs, so that `status` and `top` use the same words as `doctor`.
//
// A new rule is a function that calls add. Start reading at Diagnose.
package doctor

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// Finding is the result of one check.
type Finding struct {
	Where, What string
	Remedy      string // empty if there is nothing to do
	Warning     bool   // the remedy is optional, and the command does not fail
	Suggestion  bool   // nothing is wrong, and the remedy only says how to get more
	Topic       Topic

	whatOfSeveral string // replaces What if several nodes share the finding; "" if What has no details of one node
}

// Topic marks a finding that also follows from the cluster's status, so that a client which shows the status can leave it out.
// Other findings have none.
type Topic string

// The topics of findings.
const (
	TopicQuorum   Topic = "quorum"
	TopicOffline  Topic = "offline"
	TopicDrained  Topic = "drained"
	TopicFault    Topic = "fault"
	TopicOffload  Topic = "offload"
	TopicKVCache  Topic = "kv_cache"
	TopicReplicas Topic = "replicas"
	TopicOutdated Topic = "outdated_ollama"
)

// Problem reports whether there is something to fix.
func (f Finding) Problem() bool { return f.Remedy != "" && !f.Warning && !f.Suggestion }

// nextLine begins a further line of a finding.
const nextLine = "\n      "

// String returns the finding as the command prints it, without the last line break.
func (f Finding) String() string {
	if f.Warning && f.Remedy == "" {
		return fmt.Sprintf("WARN  %s: %s.", f.Where, plaintext.Message(f.What))
	}
	if f.Warning {
		return fmt.Sprintf("WARN  %s: %s.%s%s.", f.Where, plaintext.Message(f.What), nextLine, f.Remedy)
	}
	if f.Problem() {
		return fmt.Sprintf("FIX   %s: %s.%s%s.", f.Where, plaintext.Message(f.What), nextLine, f.Remedy)
	}
	if f.Suggestion {
		return fmt.Sprintf("ok    %s: %s.%s%s.", f.Where, plaintext.Message(f.What), nextLine, f.Remedy)
	}
	return fmt.Sprintf("ok    %s: %s", f.Where, f.What)
}

// addFunc records a finding of a rule. An empty remedy means that there is nothing to fix.
type addFunc func(where, what, remedy string)

// Diagnose checks the nodes of a running cluster. Problems come last.
func Diagnose(s api.Status, network api.Network, faults []cluster.Incident) []Finding {
	var found collector
	add := found.add("")
	warn := found.warn("")
	diagnoseQuorum(s, found.add(TopicQuorum))

	for _, n := range s.Nodes {
		diagnoseSleep(s, n, add)
		if what, remedy, absent := absence(s, network, n); absent {
			addOffline := found.add(TopicOffline)
			addOffline(n.Name, what, remedy)
			continue
		}

		diagnoseDrain(n, found.add(TopicDrained))
		diagnoseLeft(n, warn)
		diagnoseSettingsFile(n, add)
		for t := range n.Targets() {
			diagnoseEngine(t, add)
			found.warnings = append(found.warnings, warnIfOutdated(t)...)
			found.warnings = append(found.warnings, diagnoseExposure(t, network.Exposed)...)
		}
		diagnoseHardware(n, faults, add, found.warn(TopicOffload))
		found.well = append(found.well, suggestLargerBatch(n, s.Nodes)...)
		found.well = append(found.well, diagnoseModelFolder(n)...)
		found.well = append(found.well, describeHiddenModels(n, network.Exposed)...)
		diagnoseGameRule(n, warn)
		diagnoseLending(n, add)
		diagnoseSplitModels(n, add)
		diagnoseDisk(n, add)
		diagnosePromptCache(n, add, found.warn(TopicKVCache))
	}

	diagnoseSharedEngines(s.Nodes, add)
	diagnoseNames(s.Nodes, warn)
	diagnoseVersions(s, add)
	diagnoseDiscovery(s, network, add)
	diagnoseWebUI(s.Nodes, add)
	diagnoseClocks(network, add)
	diagnoseReachability(network, add)
	diagnoseLocalNetwork(s, network, add)
	diagnoseLinks(s, network, add)
	diagnoseFaults(faults, found.add(TopicFault), found.warn(TopicFault))

	return slices.Concat(found.well, found.warnings, found.problems)
}

// collector sorts the findings of the rules by their severity.
type collector struct{ well, warnings, problems []Finding }

// add returns a function that records findings of a topic. Those with a remedy count as problems.
func (c *collector) add(topic Topic) addFunc {
	return func(where, what, remedy string) {
		f := Finding{Where: where, What: what, Remedy: remedy, Topic: topic}
		if f.Problem() {
			c.problems = append(c.problems, f)
		} else {
			c.well = append(c.well, f)
		}
	}
}

// warn returns a function that records warnings of a topic.
func (c *collector) warn(topic Topic) addFunc {
	return func(where, what, remedy string) {
		c.warnings = append(c.warnings, Finding{Where: where, What: what, Remedy: remedy, Warning: true, Topic: topic})
	}
}

// diagnoseFaults adds the faults that the cluster has detected, as `ollamamax faults` shows them. It leaves out the classes that other
// rules check directly, because those rules notice them earlier.
func diagnoseFaults(faults []cluster.Incident, add, warn addFunc) {
	checkedDirectly := []cluster.FaultClass{
		cluster.NodeDead, cluster.Partition, cluster.EngineCrashed, cluster.AddedEngineDown,
		cluster.DiskFull, cluster.QuorumAtRisk,
	}

	for _, f := range faults {
		if !f.NeedsAttention() || f.Clearing || slices.Contains(checkedDirectly, f.Class) {
			continue
		}
		where := "cluster"
		if len(f.Machines) == 1 {
			where = f.Machines[0].Name
		}

		// A change of models is only a warning, because their owner may have meant it. A model's failure has the engine's own error.
		switch f.Class {
		case cluster.OriginalChanged, cluster.ModelsLost:
			warn(where, f.What+". "+f.Cause, f.Advice)
		case cluster.ModelFails:
			add(where, f.What+". "+f.Cause, f.Advice)
		default:
			add(where, f.What, f.Advice)
		}
	}
}
