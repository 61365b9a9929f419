package incident

import (
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// words say what an incident means. Each is a sentence without the full stop. {machine}, {engine}, {model}, {first}, {self} and {repair}
// are replaced. advise replaces the remedies that depend on the machine's system.
type words struct {
	severity                     cluster.Severity
	what, cause, cluster, person string
}

const goesElsewhere = "Prompts go to the machine that will finish first, so {machine} gets fewer of them"

// vocabulary has the words for each class. The third column says only what the cluster really does.
var vocabulary = map[cluster.FaultClass]words{
	cluster.NodeDead: {cluster.Critical, "{machine} stopped answering", "It has no power or no network, or it hangs",
		"Other machines with the same models continue its answers, and after {repair} the cluster replaces the copies that it has lost",
		"Check its power and its network, or type `ollamamax remove {machine}` if it is gone for good"},
	cluster.Partition: {cluster.Critical, "{self} cannot reach {machine}", "A switch, a Wi-Fi or a power strip that they use has failed",
		"Prompts go to the machines that {self} still reaches", "Check the network and the power of {machine}; `ollamamax doctor` tests all connections"},
	cluster.EngineCrashed: {cluster.Critical, "{engine} on {machine} is not running", "It crashed, or somebody stopped or updated it",
		"Prompts go to other machines that have the models", ""},
	cluster.EngineFrozen: {cluster.Critical, "{engine} on {machine} answers nothing any more", "It hangs, often because of the driver of a graphics card",
		"Prompts go to other machines that have the models, and to {machine} only if there are none", ""},
	cluster.AddedEngineDown: {cluster.Warning, "An added engine is not running", "It crashed, or somebody stopped it",
		"Prompts go to other engines that have the models", ""},
	cluster.GPULost: {cluster.Warning, "A graphics card of {machine} is missing or hangs", "Its driver has failed, or the card itself",
		goesElsewhere, ""},
	cluster.OffGPU: {cluster.Warning, "{model} runs on the processor of {machine} instead of its graphics card",
		"The engine does not find the card any more, as after a sleep, or other programs used its memory", goesElsewhere, ""},
	cluster.Slow: {cluster.Warning, "{machine} writes much slower than usual", "Another program uses its processor or its graphics card",
		goesElsewhere, "Find out which program keeps {machine} busy"},
	cluster.ModelFails: {cluster.Warning, "{model} does not load on {machine}", "It needs more memory than there is, or a newer Ollama",
		"Prompts for it go to other machines that have it", "Update Ollama on {machine}, or use a smaller model"},
	cluster.OutOfMemory: {cluster.Warning, "{machine} has too little memory", "Its programs and models need more than it has",
		goesElsewhere, "Close programs on {machine}, or use smaller models there"},
	cluster.DiskFull: {cluster.Warning, "A disk of {machine} is full", "Models need much space",
		"{machine} still answers prompts, and gets no new models", "Delete files on {machine}, or models with `ollamamax rm MODEL`"},
	cluster.DiskFailing: {cluster.Critical, "A disk of {machine} gives errors", "It is about to fail",
		"Damaged model files are replaced with good ones from other machines", "Save what you need from {machine} and replace the disk; until then, `ollamamax drain {machine}` keeps prompts away"},
	cluster.Failing: {cluster.Notice, "{machine} will soon be too hot or out of memory", "It is a little worse every minute",
		"New prompts go to other machines, if these have all its models", "Give it air if it is hot, or close programs on it"},
	cluster.Overheating: {cluster.Warning, "{machine} is too hot", "Dust, a closed door or a fan that stands still",
		goesElsewhere, "Give it air, or let it rest with `ollamamax drain {machine}`"},
	cluster.ReplicaMissing: {cluster.Warning, "There are too few copies of {model}", "The copying fails",
		"It tries again and again to make the copies", "`ollamamax plans` shows why, and `ollamamax pull {first}` gets the model again"},
	cluster.QuorumAtRisk: {cluster.Warning, "Changes to the cluster must wait", "Too many of its machines are off",
		"Prompts are answered as usual", "Start the machines that are off"},
	cluster.PromptCut: {cluster.Warning, "Prompts for {model} were cut", "They were longer than the context of every machine that could answer",
		"Long prompts go to a machine with room for them. Without one, Ollama leaves a part out, and a header of the answer says so",
		"Set OLLAMA_CONTEXT_LENGTH higher for the Ollama of the machine with the most memory, and restart that Ollama. " +
			"If the model allows no more, shorten the prompts"},
	cluster.Overload: {cluster.Warning, "Requests for {model} wait very long", "There are more requests than the machines can answer",
		"People take turns, so nobody waits for all requests of somebody else", "Let another machine help: `ollamamax place {first} --also MACHINE`"},
}

// newFinding returns a finding with the class's usual severity. The model may be "". Without a scope, the fault is about the whole cluster.
func newFinding(class cluster.FaultClass, model string, machines []cluster.Affected, scope ...string) *finding {
	f := &finding{Incident: cluster.Incident{ID: incidentID(class, scope...), Class: class, Severity: vocabulary[class].severity, Machines: machines, Models: []string{}}, after: 2 * time.Second}
	if f.Machines == nil {
		f.Machines = []cluster.Affected{}
	}
	if model != "" {
		f.Models = append(f.Models, model)
	}
	return f
}

// inSentence returns what a sentence calls an engine.
func inSentence(kind cluster.EngineKind) string {
	if kind == cluster.Ollama {
		return "Ollama"
	}
	return "the engine"
}

// write puts the finding into words.
func (f *finding) write(facts Facts) {
	w, self := vocabulary[f.Class], facts.View.SelfNode()
	engine, absent, back := "Ollama", false, false
	var only []string                                                    // models that nobody can use now
	whole := f.Class == cluster.NodeDead || f.Class == cluster.Partition // else only their main engines have the fault
	for _, m := range f.Machines {
		n := facts.View.Node(m.ID)
		if n.Engine != nil {
			absent, back = n.Engine.Version == "", n.Engine.Condition == cluster.EngineReady || n.Engine.Condition == cluster.EngineSilent
			if !n.Engine.Can().Stores {
				engine = "The engine"
			}
		}
		for _, model := range n.Models {
			if name := cleanModel(model.Name); f.stops(name) && !servedElsewhere(facts.View, name, f.Machines, !whole) {
				only = append(only, name)
			}
		}
		for t := range n.Targets() {
			if whole && len(f.explains) == 0 && !t.IsMain() && !t.IsReserve() {
				only = append(only, onlyIn(facts.View, t, f.Machines)...)
			}
		}
	}
	if len(f.Machines) > 0 {
		w.advise(f.Class, facts.View.Node(f.Machines[0].ID))
	}
	switch {
	case f.engine != nil:
		w.ofEngine(facts.View, *f.engine)
	case f.Class == cluster.Partition && len(f.explains) > 0:
		w.what, w.cause = "{self} has lost the other machines", "Its network has failed, or the other machines have no power"
		w.cluster, w.person = "{self} still answers with its own models", "Check the network cable or the Wi-Fi of {self}, and the power of the other machines"
	case f.Class == cluster.Partition && facts.lostRelay(f.Machines[0].ID) != nil:
		relay := facts.lostRelay(f.Machines[0].ID).Name
		w.cause, w.person = "The relay "+relay+" is away; {machine} may be well", "Bring "+relay+" back; a second machine that other networks can connect to would take over"
	case f.Class == cluster.NodeDead && facts.View.Node(f.Machines[0].ID).RunsOldRelease():
		w.what, w.cause = "{machine} runs a version of OllamaMax that is too old", "The version 56f18c2 cannot talk to newer ones"
		w.person = "Install the version of {self} on {machine}; docs/upgrade.md has the steps"
	case f.Class == cluster.NodeDead && facts.View.Node(f.Machines[0].ID).Cause == cluster.CauseRefused:
		w.cause, w.person = "OllamaMax has crashed there, or somebody has killed it; the machine itself is on",
			unlessBack+facts.View.Node(f.Machines[0].ID).HowToRestartOllamaMax()
	case f.Class == cluster.EngineCrashed && absent:
		w.what, w.cause, w.person = "{engine} has never answered on {machine}", "It is not installed, or it has not been started", "Start it, or see `ollamamax doctor` on {machine}"
	case f.Class == cluster.DiskFull && facts.View.Node(f.Machines[0].ID).DataDiskIsFuller():
		w.what, w.cause = "The disk of {machine} with the data of OllamaMax is full", "Other files need much space: the models are on another disk"
		w.person = "Delete files on that disk"
	case f.Class == cluster.OffGPU && len(f.Models) == 0:
		w.what = "{engine} uses the processor of {machine} instead of its graphics card"
	case f.Class == cluster.ModelFails && len(f.Models) == 0:
		w.what, w.cluster = "A model does not load on {machine}", "Prompts for it go to other machines that have it"
	case f.Class == cluster.PromptCut && len(f.Models) == 0:
		w.what = "Prompts were cut"
	case f.Class == cluster.QuorumAtRisk && len(f.Machines) == 0:
		w.cause, w.person = "All machines are on, but {self} knows no leader", "Type `ollamamax doctor` on {self}"
	}
	if f.Class == cluster.EngineCrashed && back { // it may crash again
		w.what, w.cluster, w.person = "{engine} on {machine} ended, and runs again", "{machine} gets prompts again", "Nothing, unless it happens often: then look at the engine's log"
	}
	if n, u := facts.updateBefore(f); n != nil {
		w.blame(f.Class, n, u)
	}
	if len(only) > 0 && !(f.Class == cluster.EngineCrashed && back) {
		slices.Sort(only)
		w.cluster = "Nobody can use " + list(slices.Compact(only), short) + " now, because no other machine that works has a copy"
	}
	if whole && !facts.View.Quorum {
		w.cluster += "; changes to the cluster must wait until most machines are back"
	}
	first := ""
	if len(f.Models) > 0 {
		first = cluster.Quote("", short(f.Models[0])) // for a command
	}
	fill := strings.NewReplacer("{first}", first, "{machine}", list(f.Machines, func(m cluster.Affected) string { return m.Name }), "{engine}", engine, "{model}", list(f.Models, short),
		"{self}", self.Name, "{repair}", plain(facts.RepairAfter))
	f.What, f.Cause, f.Cluster, f.Person = fill.Replace(w.what), fill.Replace(w.cause), fill.Replace(w.cluster), fill.Replace(w.person)
}

const unlessBack = "If it does not come back by itself, "

// advise sets the remedies that depend on the machine's system, and the causes that its accelerators show.
func (w *words) advise(class cluster.FaultClass, n *cluster.Node) {
	card, ill := n.IllAccelerator()
	switch class {
	case cluster.EngineCrashed, cluster.EngineFrozen:
		w.person = unlessBack + n.HowToRestartEngine()
		return
	case cluster.GPULost:
		if n.Room == nil && len(n.Accelerators) == 0 { // an older node notices only these
			card.Maker = cluster.NVIDIA
		}
		w.person = plaintext.Capital(n.HowToMendTheCard(card))
	case cluster.OffGPU:
		w.person = plaintext.Capital(n.HowToFindTheCard())
	default:
		return
	}
	if ill {
		w.cause = cardCauses[card.Cause]
	}
}

// cardCauses has a sentence for each Cause of an IllAccelerator.
var cardCauses = map[cluster.Cause]string{
	cluster.CauseCardGone:      "The system lists the card no more: it has lost its power or its connection, or its driver has failed",
	cluster.CauseDriverHangs:   "The card's driver hangs",
	cluster.CauseDriverFails:   "The card's driver has failed, or the card itself",
	cluster.CauseDriverUpdated: "The card's driver was updated, and programs that start now find no card",
}

// stops reports whether the machines cannot serve a model because of the fault. The name may be "".
func (f *finding) stops(model string) bool {
	switch f.Class {
	case cluster.NodeDead, cluster.EngineCrashed, cluster.EngineFrozen:
		return model != "" && !cluster.CloudModel(model)
	case cluster.Partition:
		return model != "" && !cluster.CloudModel(model) && len(f.explains) == 0 // else the other machines are well
	}
	return f.Class == cluster.ModelFails && slices.Contains(f.Models, model)
}

// servedElsewhere reports whether an engine that is not affected can serve the model. With onlyMain, the added engines of the affected
// machines are well.
func servedElsewhere(v *cluster.View, model string, affected []cluster.Affected, onlyMain bool) bool {
	return slices.ContainsFunc(v.Holders(model), func(r cluster.Replica) bool {
		hit := slices.ContainsFunc(affected, func(m cluster.Affected) bool { return m.ID == r.Node.ID })
		return r.Serves() && !r.Model.Damaged && (!hit || onlyMain && !r.IsMain())
	})
}

// plain returns a duration such as 10m instead of 10m0s.
func plain(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
