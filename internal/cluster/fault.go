package cluster

import "time"

// FaultClass says what kind of thing is wrong.
type FaultClass string

// The classes of faults. A node notices those of the first group about its own machine and engine, and reports them as Symptoms. The
// others show only from outside, or only in the View of the whole cluster.
const (
	EngineCrashed   FaultClass = "engine_crashed" // the engine's process ended
	EngineFrozen    FaultClass = "engine_frozen"  // the engine accepts connections and answers nothing, not even /api/version
	EngineStuck     FaultClass = "engine_stuck"   // an Ollama keeps requests waiting while it does no work
	GPULost         FaultClass = "gpu_lost"       // a GPU is gone, or its driver hangs
	OffGPU          FaultClass = "off_gpu"        // a model that ran on the GPU now runs on the CPU
	Slow            FaultClass = "slow"           // the engine generates much slower than it used to, and its peers do not
	ModelFails      FaultClass = "model_fails"    // the engine cannot load a model, or crashes with it
	GarbageOutput   FaultClass = "garbage_output" // a model answers every prompt with one repeated token
	OutOfMemory     FaultClass = "out_of_memory"  // the machine swaps hard, or its system has killed a process
	DiskFull        FaultClass = "disk_full"
	DiskFailing     FaultClass = "disk_failing"  // reading or writing gives errors
	Overheating     FaultClass = "overheating"   // a part is too hot, or was slowed down because of that
	Failing         FaultClass = "failing"       // the machine will probably be too hot or out of memory within minutes
	PromptTruncated FaultClass = "prompt_cut"    // a client's prompt was longer than its num_ctx, or than the context window of every node
	ModelsLost      FaultClass = "models_lost"   // all models of an Ollama have gone at once
	PullFailed      FaultClass = "pull_failed"   // a pull for which no client waited has failed
	UpdateFailed    FaultClass = "update_failed" // an update for which no client waited has failed

	AddedEngineDown FaultClass = "added_engine_down" // an engine beside a node's main one does not work

	ReplicaVanished FaultClass = "replica_vanished" // a node cannot tell whether a replica was deleted or lost
	OriginalChanged FaultClass = "original_changed" // a file of an original differs from its digest, and may be its owner's edit

	OutOfSync FaultClass = "out_of_sync" // a node serves requests, but follows no configuration changes

	NowIntermittent FaultClass = "now_intermittent" // a node's absence no longer raises an alert; only the webhook gets it

	NodeDead       FaultClass = "node_dead"
	Partition      FaultClass = "partition"       // several nodes cannot be reached from here at once
	ReplicaMissing FaultClass = "replica_missing" // a model has fewer replicas than desired
	QuorumAtRisk   FaultClass = "quorum_at_risk"  // one more failure, and the cluster cannot agree on changes; or it cannot now
	Overload       FaultClass = "overload"        // requests wait much longer than responses take
)

// Symptom is a sign that something is wrong with a machine or its engine. The node itself notices it and reports it to the others.
type Symptom struct {
	Class FaultClass `json:"class"`
	Model string     `json:"model,omitempty"` // if the symptom is about one model
	Since time.Time  `json:"since"`
	Cause Cause      `json:"cause,omitempty"`
	// Text is the evidence in plain words, such as "a model needs 12 GiB and 9 GiB are free". It seldom changes, because each change is
	// sent to all nodes.
	Text string `json:"text"`
	// Past says that the symptom is about events, of which the last was some minutes ago.
	Past bool `json:"past,omitempty"`
}

// Pace says how fast an engine generates the responses of a model, for one response at a time.
type Pace struct {
	Model string `json:"model"` // as CanonicalModel returns it
	// Now is the speed in the last minute or less, and Usual is the long-term speed. Both are in tokens a second, rounded to steps of
	// about 10 %. Usual is 0 until the engine has been measured for long enough.
	Now   float64 `json:"now"`
	Usual float64 `json:"usual,omitempty"`
}

// Forecast says that a machine will soon have a fault if it goes on as it does. The machine itself predicts it and reports it to the
// others.
type Forecast struct {
	Class FaultClass `json:"class"`
	Since time.Time  `json:"since"` // when the fault was predicted
	// The fault will probably begin at Likely, and not before Earliest or after Latest.
	Earliest time.Time `json:"earliest,omitzero"`
	Likely   time.Time `json:"likely,omitzero"`
	Latest   time.Time `json:"latest,omitzero"`
	// Text is the evidence in plain words, such as "12 GB are free, and 1.5 GB less each hour". It seldom changes.
	Text string `json:"text,omitempty"`
	// Ended is when the fault began, or when it became clear that it would not; zero until then. CameTrue says which of the two happened.
	// A forecast that has ended has no Text, and none of the times above except Since.
	Ended    time.Time `json:"ended,omitzero"`
	CameTrue bool      `json:"came_true,omitempty"`
}

// Prediction is a fault that will probably come. It is the wire form of /api/v1/predictions. The texts are as in Incident.
type Prediction struct {
	Machine  Affected   `json:"machine"`
	Class    FaultClass `json:"class"`
	What     string     `json:"what"`
	Evidence string     `json:"evidence"`
	Cluster  string     `json:"cluster"`
	Advice   string     `json:"person"`
	Since    time.Time  `json:"since"` // when it was predicted
	// The times are as in Forecast. A prediction that rests only on the machine's recent failures has only Latest.
	Earliest time.Time `json:"earliest,omitzero"`
	Likely   time.Time `json:"likely,omitzero"`
	Latest   time.Time `json:"latest"`
}

// IsLostContact reports whether the fault is that nodes cannot be reached, whether they are off or cut off.
func (c FaultClass) IsLostContact() bool { return c == NodeDead || c == Partition }
