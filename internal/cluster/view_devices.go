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
		open := v.OpenAt(v.Self, key)
		shown.holders[number].Store(&open)

		for _, r := range v.Holders(key) {
			if !slices.ContainsFunc(open, func(o Replica) bool { return o.ID() == r.ID() }) {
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

// OpenAt returns the holders of a model that the devices of an entry node may use.
func (v *View) OpenAt(entry NodeID, model string) []Replica {
	holders := v.Holders(model)

	// Another machine's replica of the very same model tells a device nothing new, and lets its requests fail over.
	isHidden := func(r Replica) bool {
		opensIt := func(other Replica) bool {
			isSame := other.ID() == r.ID() || (other.Model.Digest != "" && r.Is(other.Model.Digest))
			return isSame && v.isOpenAt(entry, other, holders)
		}
		return !slices.ContainsFunc(holders, opensIt)
	}
	if !slices.ContainsFunc(holders, isHidden) {
		return holders
	}

	// Many requests go to the entry node's Ollama, which would use its own replica for the name.
	isHiddenThere := func(r Replica) bool { return r.ID() == EngineID{Node: entry} && isHidden(r) }
	if slices.ContainsFunc(holders, isHiddenThere) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(holders), isHidden)
}

// isOpenAt reports whether one of a model's holders belongs to the entry node, to the cluster, or to a machine that shares its models.
func (v *View) isOpenAt(entry NodeID, r Replica, holders []Replica) bool {
	owner := v.Owner(r)
	if owner != "" {
		return v.SharesWith(owner, entry)
	}

	// Until the leader has found a model's source, its managed replicas may be those of any machine with an original.
	isOriginal := func(other Replica) bool { return other.IsMain() && !other.Model.Placed }
	return !v.desired[CanonicalModel(r.Model.Name)].LacksSource() || !slices.ContainsFunc(holders, isOriginal)
}

// SharesWith reports whether the devices of an entry node may use the models of a machine.
func (v *View) SharesWith(owner, entry NodeID) bool {
	machine := v.Node(owner)
	return owner == entry || (machine != nil && machine.Sharing == Shared)
}
