package cluster

import "cmp"

// UnaddressedHeader marks a request whose user has not chosen the entry node, as with `ollamamax connect`. Nodes up to 0.8.0 ignore it.
const UnaddressedHeader = "X-Ollamamax-Unaddressed"

// Creator identifies who sent a create or a copy.
type Creator struct {
	Node NodeID `json:"node,omitempty"` // the entry node; "" if the command was addressed to no machine
	Key  string `json:"key,omitempty"`  // Caller.CreatorID, or keyless
}

// Is reports whether two creators have the same entry node or the same API key. An unknown creator matches nobody.
func (c Creator) Is(other Creator) bool {
	sameNode := c.Node != "" && c.Node == other.Node
	sameKey := c.Key != "" && c.Key == other.Key
	return sameNode || sameKey
}

// Sender is who has sent a command that changes a model, and to which machine.
type Sender struct {
	Creator
	OnOllamaPort bool // the command speaks only for its machine
}

// keyless takes the place of a key's id in an unaddressed command without an API key. Nothing tells the senders of such commands apart,
// so they count as one creator. On nodes of 0.9.0, it matches nobody.
const keyless = "none"

// SenderOf returns the Sender for a caller of an entry node.
func (v *View) SenderOf(entry NodeID, caller Caller) Sender {
	sender := Sender{Creator: Creator{Node: entry, Key: caller.CreatorID()}, OnOllamaPort: caller.OnOllamaPort}

	// MachineKey stands for a different user on each machine.
	if sender.Key == MachineKey {
		sender.Key = ""
	}
	if !caller.Unaddressed {
		return sender
	}

	// In a cluster of one node, there is no machine to choose.
	sender.Key = cmp.Or(sender.Key, keyless)
	if len(v.Nodes) > 1 {
		sender.Node = ""
	}
	return sender
}

// CreatorID returns the id under which the caller's API key creates models. A rotation does not change it.
func (c Caller) CreatorID() string { return cmp.Or(c.FirstKey, c.Key) }

// IsAddressed reports whether the user has chosen the entry node.
func (s Sender) IsAddressed() bool { return s.Node != "" }

// MayChangeOnEntryNode reports whether a command may delete or overwrite the entry node's own replica. One that is addressed to that
// machine always may, as with Ollama alone.
func (s Sender) MayChangeOnEntryNode(m Model) bool {
	return s.IsAddressed() || m.Origin().Allows(Delete) || m.Creator.Is(s.Creator)
}

// MayReplace reports whether the sender's create or copy may take the place of a replica on another node than the entry node.
func (s Sender) MayReplace(m Model) bool {
	return m.YieldsTo(s.Creator) || s.ConsentsTo(m)
}

// ConsentsTo reports whether the sender's create or copy replaces a replica by means of a Consent. That is so for a pulled model, unless
// the command speaks only for its own machine.
func (s Sender) ConsentsTo(m Model) bool {
	return m.Origin() == PulledHere && !s.OnOllamaPort
}
