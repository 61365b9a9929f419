package incident

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// words are the texts of an incident. Each is a sentence without the full stop, and may have these placeholders:
//
//   - {machine} and {model} list the affected nodes and models.
//   - {first} is the first of these models, quoted for a command.
//   - {engine} is the name of the engine, {self} that of this node, and {repair} the time until lost replicas are replaced.
type words struct {
	severity cluster.Severity
	what     string // what has happened
	cause    string // the likely cause
	cluster  string // what the cluster does about it
	advice   string // what a user could do; filled in later if it depends on the machine's system
}

const goesElsewhere = "Requests are routed to the node that will finish first, so {machine} gets fewer of them"

// vocabulary has the texts for each class. The cluster field must only describe what the cluster really does.
var vocabulary = map[cluster.FaultClass]words{
	cluster.NodeDead: {
		severity: cluster.Critical,
		what:     "{machine} stopped responding",
		cause:    "It has lost power or its network connection, or it has frozen",
		cluster:  "Its requests fail over to other nodes with the same models, and its replicas are replaced after {repair}",
		advice:   "Check its power and network connection, or run `ollamamax remove {machine}` if it is gone for good",
	},
	cluster.Partition: {
		severity: cluster.Critical,
		what:     "{self} cannot reach {machine}",
		cause:    "A switch, Wi-Fi network or power strip that they depend on has failed",
		cluster:  "Requests are routed to the nodes that {self} can still reach",
		advice:   "Check the network connection and power of {machine}; `ollamamax doctor` tests all connections",
	},
	cluster.EngineCrashed: {
		severity: cluster.Critical,
		what:     "{engine} on {machine} is not running",
		cause:    "It crashed, or it was stopped or updated",
		cluster:  "Requests are routed to other nodes that have the models",
	},
	cluster.EngineFrozen: {
		severity: cluster.Critical,
		what:     "{engine} on {machine} is not responding",
		cause:    "It has frozen, which is often caused by the GPU driver",
		cluster:  "Requests are routed to other nodes that have the models, and to {machine} only if there are none",
	},
	cluster.EngineStuck: {
		severity: cluster.Critical,
		what:     "{engine} on {machine} keeps requests waiting although it is idle",
		cause:    "Ollama deadlocks if a request with keep_alive reaches a busy model that it is about to reload or evict",
		cluster:  "Its loaded models still serve requests, but requests that need a load there wait",
	},
	cluster.AddedEngineDown: {
		severity: cluster.Warning,
		what:     "An added engine is not running",
		cause:    "It crashed or was stopped",
		cluster:  "Requests are routed to other engines that have the models",
	},
	cluster.GPULost: {
		severity: cluster.Warning,
		what:     "A GPU on {machine} is missing or not responding",
		cause:    "The GPU or its driver has failed",
		cluster:  goesElsewhere,
	},
	cluster.OffGPU: {
		severity: cluster.Warning,
		what:     "{model} is running on the CPU instead of the GPU on {machine}",
		cause:    "The engine no longer finds the GPU, which can happen after a suspend, or other programs have taken the VRAM",
		cluster:  goesElsewhere,
	},
	cluster.Slow: {
		severity: cluster.Warning,
		what:     "{machine} is generating much more slowly than usual",
		cause:    "Another program is using its CPU or GPU",
		cluster:  goesElsewhere,
		advice:   "Find out which program is keeping {machine} busy",
	},
	cluster.ModelFails: {
		severity: cluster.Warning,
		what:     "{model} fails to load on {machine}",
		cause:    "It needs more memory than is available, or a newer Ollama",
		cluster:  "Requests for it are routed to other nodes that have it",
		advice:   "Update Ollama on {machine}, or use a smaller model",
	},
	cluster.GarbageOutput: {
		severity: cluster.Warning,
		what:     "{machine} generates garbage with {model}",
		cause: "Its GPU is probably in a bad state, which can happen after a suspend or a driver fault; " +
			"the same model works on another node",
		cluster: "Requests are routed to other nodes that have the model, and to {machine} only if there are none, " +
			"until it passes a test prompt",
	},
	cluster.OutOfMemory: {
		severity: cluster.Warning,
		what:     "{machine} is running out of memory",
		cause:    "Its programs and models need more RAM than it has",
		cluster:  goesElsewhere,
		advice:   "Close programs on {machine}, or use smaller models there",
	},
	cluster.DiskFull: {
		severity: cluster.Warning,
		what:     "A disk on {machine} is full",
		cause:    "Models take up a lot of disk space",
		cluster:  "{machine} still serves requests, but gets no new replicas",
		advice:   "Free up disk space on {machine}, or delete models there with `ollamamax place MODEL --remove {machine}`",
	},
	cluster.DiskFailing: {
		severity: cluster.Critical,
		what:     "A disk on {machine} is reporting errors",
		cause:    "The disk may be about to fail",
		cluster:  "Corrupted model files are replaced with intact ones from other nodes",
		advice: "Back up what you need from {machine} and replace the disk; " +
			"until then, `ollamamax drain {machine}` keeps requests away from it",
	},
	cluster.Failing: {
		severity: cluster.Notice,
		what:     "{machine} will soon overheat or run out of memory",
		cause:    "Its temperature or memory use is rising steadily",
		cluster:  "New requests are routed to other nodes, provided that they have all of its models",
		advice:   "Improve its cooling if it is hot, or close programs on it",
	},
	cluster.Overheating: {
		severity: cluster.Warning,
		what:     "{machine} is overheating",
		cause:    "The usual causes are dust, blocked airflow or a stopped fan",
		cluster:  goesElsewhere,
		advice:   "Improve its cooling, or let it cool down with `ollamamax drain {machine}`",
	},
	cluster.ReplicaVanished: {
		severity: cluster.Notice,
		what:     "A replica of {model} has disappeared",
		cause:    "Its owner deleted it, or the model folder was lost",
		cluster:  "The cluster replicates it to another node if it can",
		advice:   "Run `ollamamax pull {first}` to get it back, or `ollamamax rm {first}` to delete it everywhere",
	},
	cluster.ReplicaMissing: {
		severity: cluster.Warning,
		what:     "There are too few replicas of {model}",
		cause:    "Replication keeps failing",
		cluster:  "The cluster keeps retrying the replication",
		advice:   "Run `ollamamax plans` to see why, or `ollamamax pull {first}` to pull the model again",
	},
	cluster.PullFailed: {
		severity: cluster.Warning,
		what:     "The pull of {model} has failed",
		cause:    "The model could not be downloaded or installed",
		cluster:  "The download is retried only if the cluster has placed the model",
		advice:   "Run `ollamamax pull {first}` to try again",
	},
	cluster.UpdateFailed: {
		severity: cluster.Warning,
		what:     "The update of {model} has failed",
		cause:    "The new version could not be downloaded or installed",
		cluster:  "The old version goes on serving, and the update is not retried",
		advice:   "Run `ollamamax update {first}` to try again",
	},
	cluster.QuorumAtRisk: {
		severity: cluster.Warning,
		what:     "The cluster has no quorum, so configuration changes must wait",
		cause:    "Too many voters are offline",
		cluster:  "Requests are served as usual",
		advice:   "Start the nodes that are offline",
	},
	cluster.OutOfSync:       outOfSyncWords,
	cluster.NowIntermittent: nowIntermittentWords,
	cluster.PromptTruncated: {
		severity: cluster.Warning,
		what:     "Prompts for {model} were truncated",
		cause:    "The prompts did not fit the context window of any node that could serve them",
		cluster: "Unless context.enabled is false, a context window grows as far as context.max and the node's memory allow. " +
			"Beyond that, Ollama truncates the prompt, and a response header reports that",
		advice: "Run `ollamamax explain {first}` to see the largest windows. Check context.enabled and raise context.max, " +
			"or free memory with a smaller model or OLLAMA_KV_CACHE_TYPE=q8_0. " +
			"If the model does not support a longer context, shorten the prompts",
	},
	cluster.Overload: {
		severity: cluster.Warning,
		what:     "Requests for {model} are queued for a long time",
		cause:    "More requests are arriving than the nodes can serve",
		cluster:  "Users take turns in the queue, so nobody has to wait for all of another user's requests",
		advice:   "Add a replica on another node with `ollamamax place {first} --also NODE`",
	},
}

// withoutQuorum replaces the advice whose commands need a quorum.
var withoutQuorum = map[cluster.FaultClass]string{
	cluster.NodeDead: "Check its power and network connection. If it is gone for good, see `ollamamax recover --help`",
	cluster.DiskFull: "Free up disk space on {machine}, or delete models there with `ollama rm MODEL`",
	cluster.DiskFailing: "Back up what you need from {machine} and replace the disk; " +
		"until then, `ollamamax drain {machine} --for 24h` keeps requests away from it",
	cluster.Overheating:     "Improve its cooling, or let it cool down with `ollamamax drain {machine} --for 1h`",
	cluster.ReplicaVanished: "Run `ollamamax pull {first}` to get it back",
	cluster.Overload:        "Start the nodes that are offline",
	cluster.NowIntermittent: "If it should stay on, set node.always_on to true in its configuration file",
}

// newFinding returns a finding with the class's usual severity. The model may be "". Without a scope, the fault is about the whole cluster.
func newFinding(class cluster.FaultClass, model string, machines []cluster.Affected, scope ...string) *finding {
	f := &finding{
		Incident: cluster.Incident{
			ID:       incidentID(class, scope...),
			Class:    class,
			Severity: vocabulary[class].severity,
			Machines: machines,
			Models:   []string{},
		},
		mustLast: 2 * time.Second,
	}

	if f.Machines == nil {
		f.Machines = []cluster.Affected{}
	}
	if model != "" {
		f.Models = append(f.Models, model)
	}
	return f
}

// engineName returns the name of an engine as it appears in the middle of a sentence.
func engineName(kind cluster.EngineKind) string {
	if kind == cluster.Ollama {
		return "Ollama"
	}
	return "the engine"
}

// describe sets the finding's texts. It starts with the vocabulary of its class, and each step overrides the earlier ones.
func (f *finding) describe(facts Facts) {
	w := vocabulary[f.Class]
	if !facts.View.Quorum {
		w.advice = cmp.Or(withoutQuorum[f.Class], w.advice)
		if f.Class == cluster.NodeDead {
			w.cluster = "Its requests fail over to other nodes with the same models"
		}
	}

	engine := f.summarizeEngines(facts.View)
	w.adaptToCase(f, facts, engine)

	// The incident of an engine that is back stays open for a while, because it may crash again.
	hasRecovered := f.Class == cluster.EngineCrashed && engine.isRunning
	if hasRecovered {
		w.what = "{engine} on {machine} exited and is running again"
		w.cluster = "{machine} is receiving requests again"
		w.advice = "No action is needed. If it happens often, check the engine's log"
	}
	if n, update := facts.updateBefore(f); n != nil {
		w.blameUpdate(f.Class, n, update)
	}
	if f.Class == cluster.Slow {
		w.blameGrownWindow(f, facts)
	}

	unavailable := f.unavailableModels(facts.View)
	if len(unavailable) > 0 && !hasRecovered {
		w.cluster = "Requests for " + listNames(unavailable, shortName) + " fail, because no other healthy node has a replica"
	}
	if f.affectsWholeNodes() && !facts.View.Quorum {
		w.cluster += "; configuration changes must wait until the cluster has a quorum again"
	}

	self := facts.View.SelfNode()
	fill := replacerFor(f.Incident, "{engine}", engine.name, "{self}", self.Name, "{repair}", shortDuration(facts.RepairAfter))
	f.What = fill.Replace(w.what)
	f.Cause = fill.Replace(w.cause)
	f.Cluster = fill.Replace(w.cluster)
	f.Advice = fill.Replace(w.advice)
}

// affectsWholeNodes reports whether the fault takes out all engines of its nodes, and not only their main engines.
func (f *finding) affectsWholeNodes() bool {
	return f.Class == cluster.NodeDead || f.Class == cluster.Partition
}

// engineSummary is what the texts need to know about the main engines of the affected nodes.
type engineSummary struct {
	name string // as at the beginning of a sentence

	// These matter only for a crash, which is about a single engine.
	neverResponded bool
	isRunning      bool
}

func (f *finding) summarizeEngines(v *cluster.View) engineSummary {
	summary := engineSummary{name: "Ollama"}
	for _, m := range f.Machines {
		engine := v.Node(m.ID).Engine
		if engine == nil {
			continue
		}

		summary.neverResponded = engine.Version == ""
		summary.isRunning = engine.Condition == cluster.EngineReady || engine.Condition == cluster.EngineSilent
		isOllama := engine.Can().Stores
		if !isOllama {
			summary.name = "The engine"
		}
	}
	return summary
}

// unavailableModels returns the models that nobody can use because of the fault, sorted.
func (f *finding) unavailableModels(v *cluster.View) (models []string) {
	onlyMainEngines := !f.affectsWholeNodes()
	for _, m := range f.Machines {
		n := v.Node(m.ID)
		for _, model := range n.Models {
			name := cleanModel(model.Name)
			if f.blocksModel(name) && !servedElsewhere(v, name, f.Machines, onlyMainEngines) {
				models = append(models, name)
			}
		}

		// A node that is gone also takes its added engines with it.
		if onlyMainEngines || f.isSelfCutOff() {
			continue
		}
		for t := range n.Targets() {
			if !t.IsMain() && !t.IsFallback() {
				models = append(models, modelsOnlyIn(v, t, f.Machines)...)
			}
		}
	}

	slices.Sort(models)
	return slices.Compact(models)
}

// isSelfCutOff reports whether the fault is a partition that separates this node from all others. The finding then names this node.
func (f *finding) isSelfCutOff() bool { return f.Class == cluster.Partition && len(f.explains) > 0 }

// adaptToCase replaces the general texts of a class where more is known about the fault.
func (w *words) adaptToCase(f *finding, facts Facts, engine engineSummary) {
	var node *cluster.Node
	if len(f.Machines) > 0 {
		node = facts.View.Node(f.Machines[0].ID)
		w.adaptToMachine(f.Class, node)
	}

	switch {
	case f.engine != nil:
		w.adaptToAddedEngine(facts.View, *f.engine)
	case f.isSelfCutOff():
		w.what = "{self} has lost contact with all other nodes"
		w.cause = "Its network connection has failed, or the other nodes have lost power"
		w.cluster = "{self} still serves requests for its own models"
		w.advice = "Check the network cable or Wi-Fi of {self}, and the power of the other nodes"
	case f.Class == cluster.Partition && facts.lostRelay(node.ID) != nil:
		relay := facts.lostRelay(node.ID).Name
		w.cause = "The relay " + relay + " is unreachable; {machine} itself may be healthy"
		w.advice = "Bring " + relay + " back online. If a second node were reachable from other networks, it would take over as the relay"
	case f.Class == cluster.NodeDead && node.RunsOldRelease():
		w.what = "{machine} runs a version of OllamaMax that is too old"
		w.cause = "Version 0.1.0 cannot communicate with newer versions"
		w.advice = "Upgrade {machine} to the version that {self} runs, as described in docs/upgrade.md"
	case f.Class == cluster.NodeDead && node.Cause == cluster.CauseRefused:
		w.cause = "OllamaMax crashed or was killed there; the machine itself is still on"
		w.advice = unlessBack + node.HowToRestartOllamaMax()
	case f.Class == cluster.EngineCrashed && engine.neverResponded:
		w.what = "{engine} has never responded on {machine}"
		w.cause = "It is not installed, or it has not been started"
		w.advice = "Start it, or run `ollamamax doctor` on {machine}"
	case f.Class == cluster.DiskFull && node.DataDiskIsFuller():
		w.what = "The disk with OllamaMax's data directory on {machine} is full"
		w.cause = "Other files are using the space; the models are on a different disk"
		w.advice = "Free up space on that disk"
	case f.Class == cluster.EngineStuck && len(f.Models) > 0:
		w.advice = "Run `ollama stop {first}` on {machine}. If that does not help, " + node.HowToRestartEngine()
	case f.Class == cluster.OffGPU && len(f.Models) == 0:
		w.what = "{engine} is using the CPU instead of the GPU on {machine}"
	case f.Class == cluster.GarbageOutput && len(f.Models) == 0:
		w.what = "{machine} generates garbage"
	case f.Class == cluster.ModelFails && len(f.Models) == 0:
		w.what = "A model fails to load on {machine}"
		w.cluster = "Requests for it are routed to other nodes that have it"
	case f.Class == cluster.PromptTruncated:
		w.adaptToTruncation(f)
	case f.Class == cluster.QuorumAtRisk && len(f.Machines) == 0:
		w.cause = "All nodes are up, but {self} does not know of a leader"
		w.advice = "Run `ollamamax doctor` on {self}"
	}
}

// replacerFor fills in the names of an incident's nodes and models. more has further pairs, as for strings.NewReplacer.
func replacerFor(i cluster.Incident, more ...string) *strings.Replacer {
	first := ""
	if len(i.Models) > 0 {
		first = cluster.Quote("", shortName(i.Models[0]))
	}

	names := []string{
		"{first}", first,
		"{machine}", listNames(i.Machines, func(m cluster.Affected) string { return m.Name }),
		"{model}", listNames(i.Models, shortName),
	}
	return strings.NewReplacer(append(names, more...)...)
}

// adviseWithoutQuorum corrects the open incidents that no finding has confirmed now. Their advice may date from a time with a quorum.
func (b *tracker) adviseWithoutQuorum(now time.Time) {
	for _, e := range b.open {
		if advice := withoutQuorum[e.Class]; advice != "" && e.Confirmed.Before(now) {
			e.Advice = replacerFor(e.Incident).Replace(advice)
		}
	}
}

// adaptToTruncation adapts the words to truncated prompts whose client has set num_ctx. No setting of the cluster helps those.
func (w *words) adaptToTruncation(f *finding) {
	if len(f.Models) == 0 {
		w.what = "Prompts were truncated"
	}

	isClients := func(s cluster.Symptom) bool { return s.Cause == cluster.CauseClientsNumCtx }
	first := slices.IndexFunc(f.reported, isClients)
	if first < 0 {
		return
	}

	cause := plaintext.Capital(Clean(f.reported[first].Text))
	advice := "Raise num_ctx in that client, which may call it the context window or context length. " +
		"Or remove the setting, so that the window grows by itself"
	hasOtherCause := slices.ContainsFunc(f.reported, func(s cluster.Symptom) bool { return !isClients(s) })
	if hasOtherCause {
		w.cause += ". " + cause
		w.advice += ". " + advice
		return
	}

	w.cause = cause
	w.cluster = "The client's num_ctx is obeyed, so Ollama truncates the prompt, and a response header reports that"
	w.advice = advice
}

const unlessBack = "If it does not come back by itself, "

// adaptToMachine sets the remedies that depend on the machine's system, and the causes that its accelerators show.
func (w *words) adaptToMachine(class cluster.FaultClass, n *cluster.Node) {
	gpu, isFaulty := n.FaultyAccelerator()
	switch class {
	case cluster.EngineCrashed, cluster.EngineFrozen, cluster.EngineStuck:
		w.advice = unlessBack + n.HowToRestartEngine()
		return
	case cluster.GPULost:
		// A node of 0.2.0 reports neither field, and notices only NVIDIA GPUs.
		if n.Room == nil && len(n.Accelerators) == 0 {
			gpu.Maker = cluster.NVIDIA
		}
		w.advice = plaintext.Capital(n.HowToRepairTheGPU(gpu))
	case cluster.OffGPU, cluster.GarbageOutput:
		w.advice = plaintext.Capital(n.HowToFindTheGPU())
	default:
		return
	}

	if isFaulty {
		w.cause = gpuCauses[gpu.Cause]
	}
}

// gpuCauses has a sentence for each Cause of a FaultyAccelerator.
var gpuCauses = map[cluster.Cause]string{
	cluster.CauseGPUGone:       "The operating system no longer lists the GPU: it has lost power or its connection, or its driver has failed",
	cluster.CauseDriverHangs:   "The GPU driver is not responding",
	cluster.CauseDriverFails:   "The GPU or its driver has failed",
	cluster.CauseDriverUpdated: "The GPU driver was updated, and newly started programs cannot find the GPU",
}

// blocksModel reports whether the machines cannot serve a model because of the fault. The name may be "".
func (f *finding) blocksModel(model string) bool {
	switch f.Class {
	case cluster.NodeDead, cluster.EngineCrashed, cluster.EngineFrozen:
		return model != "" && !cluster.CloudModel(model)
	case cluster.Partition:
		// If it is this node that is cut off, it still serves its own models.
		return model != "" && !cluster.CloudModel(model) && !f.isSelfCutOff()
	}
	return f.Class == cluster.ModelFails && slices.Contains(f.Models, model)
}

// servedElsewhere reports whether an engine that is not affected can serve the model. With onlyMain, the added engines of the affected
// machines count as healthy.
func servedElsewhere(v *cluster.View, model string, affected []cluster.Affected, onlyMain bool) bool {
	return slices.ContainsFunc(v.Holders(model), func(r cluster.Replica) bool {
		isOnAffectedNode := slices.ContainsFunc(affected, func(m cluster.Affected) bool { return m.ID == r.Node.ID })
		isHealthy := !isOnAffectedNode || (onlyMain && !r.IsMain())
		return r.Serves() && !r.Model.Damaged && isHealthy
	})
}

// shortDuration returns a duration such as 10m instead of 10m0s.
func shortDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
