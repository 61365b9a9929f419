package incident

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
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

const (
	goesElsewhere   = "Requests are routed to the node that will finish first, so {machine} gets fewer of them"
	checkSilentNode = "Check its power and network connection, and that OllamaMax is running there"
)

// vocabulary has the texts for each class. The cluster field must only describe what the cluster really does.
var vocabulary = map[cluster.FaultClass]words{
	cluster.NodeDead: {
		severity: cluster.Critical,
		what:     "{machine} stopped responding",
		cause:    "It has lost power or its network connection, or OllamaMax has frozen or crashed there; silence does not show which",
		cluster:  "Its requests fail over to other nodes with the same models",
		advice:   checkSilentNode + ". If it is gone for good, run `ollamamax remove {machine}`",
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
		what:     "{model} fails to load or run on {machine}",
		cause:    "The engine has given no reason",
		cluster:  "Requests for it are routed to other nodes that have it",
		advice:   "Check the engine's log on {machine}. The model may need a newer Ollama, or more memory",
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
		cluster:  "A corrupted file is replaced if only managed replicas use it, and another node or the registry has an intact one",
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
		advice:   "Run `ollamamax pull {first}` to get it back, or `ollamamax rm {first} --everywhere` to delete it",
	},
	cluster.ModelsLost: {
		severity: cluster.Warning,
		what:     "{machine} has lost all its models at once",
		cause:    "The disk with the models is not mounted, OLLAMA_MODELS has changed, or somebody has deleted them",
		cluster:  "Their replicas on other nodes are kept",
		advice:   "Check that disk and OLLAMA_MODELS on {machine}, and restart Ollama, unless the deletion was meant",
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
	cluster.OriginalChanged: originalChangedWords,
	cluster.OutOfSync:       outOfSyncWords,
	cluster.NowIntermittent: nowIntermittentWords,
	cluster.PromptTruncated: truncationWords,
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
	cluster.NodeDead: checkSilentNode + ". If it is gone for good, see `ollamamax recover --help`",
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
		ID:       incidentID(class, scope...),
		Class:    class,
		Severity: vocabulary[class].severity,
		Machines: machines,
		Models:   []string{},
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
