package cluster

import (
	"slices"
	"sync/atomic"
)

// A device is a caller without a key that reaches port 11434 from the network. With Ollama alone it gets that machine's models. Through a
// node it also gets the cluster's, and those of the machines whose owners share them. All other replicas are hidden from it.

// Sharing is a node's models.share.
type Sharing string

// The owner has agreed, has declined, or has not said anything, which counts as no.
const (
	Shared           Sharing = "on"
	NotShared        Sharing = "off"
	SharingUndecided Sharing = ""
)

// OpenPort says who responds to devices on the port of a machine's Ollama.
type OpenPort string

// The port accepts only this machine's programs, or the node has taken it over, or Ollama itself listens on the network.
const (
	PortClosed     OpenPort = ""
	PortOpenByNode OpenPort = "node"
	PortOpenDirect OpenPort = "engine"
)

// ShareCommand turns a node's models.share on.
const ShareCommand = "ollamamax config set models.share true"

// hiddenReplica identifies a replica by its engine and its CanonicalModel.
type hiddenReplica struct {
	engine EngineID
	key    string
}

// For returns the View as a caller sees it. That is v itself, unless the caller is a device and some replica is hidden from it. The
// result has the same Nodes, so only code that finds models through its methods, or asks Hides, respects the difference.
func (v *View) For(isDevice bool) *View {
	if !isDevice || v.forDevices == nil {
		return v
	}
	return v.forDevices()
}

// Hides reports whether this View leaves out an engine's replica of a model, whose name may have any spelling.
func (v *View) Hides(t Target, model string) bool {
	return v.hidden != nil && v.hidden[hiddenReplica{t.ID(), CanonicalModel(model)}]
}

// HidesAny reports whether this View leaves out any replica.
func (v *View) HidesAny() bool { return v.hidden != nil }

// HiddenModels returns the sorted names of the models of which this View has no replica left.
func (v *View) HiddenModels() (models []string) {
	for r := range v.hidden {
		if len(v.Holders(r.key)) == 0 {
			models = append(models, r.key)
		}
	}
	slices.Sort(models)
	return slices.Compact(models)
}

// withoutHidden builds the View for the viewer's devices.
func (v *View) withoutHidden() *View {
	shown := *v
	shown.forDevices = nil
	shown.holders = make([]atomic.Pointer[[]Replica], len(v.holders))

	hidden := map[hiddenReplica]bool{}
	for key, number := range v.catalog.numbers {
		visible := v.VisibleAt(v.Self, key)
		shown.holders[number].Store(&visible)

		for _, r := range v.Holders(key) {
			if !slices.ContainsFunc(visible, func(other Replica) bool { return other.ID() == r.ID() }) {
				hidden[hiddenReplica{r.ID(), key}] = true
			}
		}
	}

	if len(hidden) == 0 {
		return v
	}
	shown.hidden = hidden
	return &shown
}

// VisibleAt returns the holders of a model that the devices of an entry node may use.
func (v *View) VisibleAt(entry NodeID, model string) (visible []Replica) {
	holders := v.Holders(model)
	isPrivate := func(r Replica) bool { return !v.isSharedWith(entry, r) }
	if !slices.ContainsFunc(holders, isPrivate) {
		return holders
	}
	shared := slices.DeleteFunc(slices.Clone(holders), isPrivate)

	for _, r := range holders {
		// A private replica of the very same model tells a device nothing new, and lets its requests fail over.
		isSame := func(s Replica) bool { return s.ID() == r.ID() || (s.Model.Digest != "" && r.Is(s.Model.Digest)) }
		if slices.ContainsFunc(shared, isSame) {
			visible = append(visible, r)
			continue
		}

		// If the entry node's own Ollama has a private version, the whole name is hidden. Many requests go to that Ollama in any case.
		if r.ID() == (EngineID{Node: entry}) {
			return nil
		}
	}
	return visible
}

// isSharedWith reports whether a replica belongs to the entry node, to the cluster, or to a machine that shares its models.
func (v *View) isSharedWith(entry NodeID, r Replica) bool {
	key := CanonicalModel(r.Model.Name)
	desired := v.desired[key]

	// With Ollama alone, the entry node would have pulled a public model that its own programs use.
	if r.Node.ID == entry && r.Model.Used && desired.IsResolved() {
		return true
	}
	if owner := v.Owner(r); owner != "" {
		return v.SharesWith(v.firstOwner(owner, r), entry)
	}

	// Until the leader has found a model's source, its managed replicas may be those of any machine with an original.
	isOriginal := func(other Replica) bool { return !other.Model.Placed }
	mayHaveOwner := desired.LacksSource() && slices.ContainsFunc(v.Replicas(key), isOriginal)
	return !mayHaveOwner
}

// firstOwner returns the machine from which a replica's present owner has inherited the model, or else that owner.
func (v *View) firstOwner(owner NodeID, r Replica) NodeID {
	for _, held := range v.Replicas(r.Model.Name) {
		if held.Node.ID == owner && held.Model.CopiedFrom != "" && r.IsMain() {
			return held.Model.CopiedFrom
		}
	}
	return owner
}

// SharesWith reports whether the devices of an entry node may use the models of a machine.
func (v *View) SharesWith(owner, entry NodeID) bool {
	machine := v.Node(owner)
	return owner == entry || (machine != nil && machine.Sharing == Shared)
}
