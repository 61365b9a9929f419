package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Replicas is a desired number of replicas: at least 1, or EveryNode. Its text is a number or "all".
type Replicas int

// EveryNode means a replica on each node that can hold one.
const EveryNode Replicas = -1

// String returns the number or "all".
func (r Replicas) String() string {
	if r == EveryNode {
		return "all"
	}
	return strconv.Itoa(int(r))
}

// ParseReplicas reads a number from 1 on, or "all".
func ParseReplicas(text string) (Replicas, error) {
	if strings.EqualFold(text, "all") {
		return EveryNode, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxReplicas {
		return 0, fmt.Errorf("invalid number of replicas %.20q: use a number from 1 to %d, or all", text, maxReplicas)
	}
	return Replicas(n), nil
}

const maxReplicas = 10_000

// MarshalJSON writes a number or "all".
func (r Replicas) MarshalJSON() ([]byte, error) {
	if r == EveryNode {
		return []byte(`"all"`), nil
	}
	return strconv.AppendInt(nil, int64(r), 10), nil
}

// UnmarshalJSON reads a number or "all".
func (r *Replicas) UnmarshalJSON(data []byte) (err error) {
	*r, err = ParseReplicas(strings.Trim(string(data), `"`))
	return err
}

// MarshalYAML writes a number or all.
func (r Replicas) MarshalYAML() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalYAML reads a number or all.
func (r *Replicas) UnmarshalYAML(data []byte) (err error) {
	*r, err = ParseReplicas(strings.Trim(strings.TrimSpace(string(data)), `"'`))
	return err
}

// Of returns the number of replicas in a cluster with the given number of nodes.
func (r Replicas) Of(nodes int) int {
	if r == EveryNode {
		return nodes
	}
	return int(r)
}

// NeedsAllOf reports whether a placement that names the given number of nodes loses a replica if one of them is removed. That is not so
// for a single node: once it is removed, any node may hold the model.
func (r Replicas) NeedsAllOf(named int) bool { return named > 1 && r.Of(named) >= named }

// Desired is the desired state of a model: its digest, its number of replicas, and the nodes that may hold it. A deleted model has one
// too.
type Desired struct {
	// Name is the model's name, as somebody first wrote it.
	Name string `json:"name"`
	// Digest is the manifest's digest, 64 hexadecimal digits. Every replica should have it. For a deleted model it is
	// the last agreed digest, or "".
	Digest   string   `json:"digest"`
	Replicas Replicas `json:"replicas"`
	// Nodes are the only nodes that may hold the model. None means that all nodes may.
	Nodes []NodeID `json:"nodes,omitempty"`
	// Labels are the labels that a node must have to hold the model.
	Labels map[string]string `json:"labels,omitempty"`
	// Also are the nodes that get the model first. They count as replicas.
	Also []NodeID `json:"also,omitempty"`
	// Pin keeps all existing replicas, even if there are more than Replicas.
	Pin bool `json:"pin,omitempty"`
	// Preload keeps the model loaded on every node that holds it.
	Preload bool `json:"preload,omitempty"`
	// Split says that the model is larger than any machine. Nodes then names only the head node, which holds the files and spreads the
	// layers over the memory that other nodes lend. See package split.
	Split bool `json:"split,omitempty"`
	// OrWhole says that no user has asked for the split. While it is not possible, the head node runs the model alone, as it did before.
	OrWhole bool `json:"or_whole,omitempty"`
	// Made says that a user made this digest, so no registry has it. Only that user may replace it by another
	// digest.
	Made bool `json:"made,omitempty"`
	// Replaces are the replicas that users added, and that an update to this digest may replace.
	Replaces []Consent `json:"replaces,omitempty"`
	// Deleted is the time when somebody deleted the model; nil for a model that is not deleted. A node that was away then deletes its
	// older replicas when it comes back.
	Deleted *time.Time `json:"deleted,omitempty"`
	// Version is the State's version at the last change of this value.
	Version uint64 `json:"version"`
}

// Place changes the Desired of a model. A nil field stays as it is. The first Place of a new or deleted model must name a digest.
type Place struct {
	Model    string             `json:"model"` // in any spelling
	Digest   *string            `json:"digest,omitempty"`
	Replicas *Replicas          `json:"replicas,omitempty"`
	Nodes    *[]NodeID          `json:"nodes,omitempty"` // also clears the earlier Also
	Also     []NodeID           `json:"also,omitempty"`  // nodes to add to the earlier ones
	Labels   *map[string]string `json:"labels,omitempty"`
	Pin      *bool              `json:"pin,omitempty"`
	Preload  *bool              `json:"preload,omitempty"`
	Split    *bool              `json:"split,omitempty"`    // true needs one node in Nodes; if nil, Replicas, Nodes or Also end a split
	OrWhole  bool               `json:"or_whole,omitempty"` // as in Desired; counts only with Split
	Made     bool               `json:"made,omitempty"`     // as in Desired
	Replaces []Consent          `json:"replaces,omitempty"` // as in Desired; a new digest clears the earlier ones
	// Seen is the Version of the Desired that the caller has read; 0 skips the check. If the Desired has changed since, Place is refused,
	// unless it would change nothing.
	Seen uint64 `json:"seen,omitempty"`
}

// Forget deletes a model. With Kept, the cluster only stops managing the model, and all replicas stay.
type Forget struct {
	Model string `json:"model"`
	Kept  bool   `json:"kept,omitempty"`
	// Digest is the digest that the caller knows for the name, in case the cluster has not agreed on one. It may be "".
	Digest string `json:"digest,omitempty"`
	// Seen is as in Place.
	Seen uint64 `json:"seen,omitempty"`
}

const (
	maxDesired   = 20_000 // including deleted models; the oldest deleted ones make room for new models
	maxModelName = 600
	maxLabels    = 32
	maxNodeList  = 1000
)

// malformed returns what is malformed about the command, or "".
func (p *Place) malformed() string {
	switch {
	case !validModel(p.Model):
		return "the model's name is malformed"
	case p.Digest != nil && !validDigest(*p.Digest):
		return "the model's digest is malformed"
	case p.Replicas != nil && *p.Replicas != EveryNode && (*p.Replicas < 1 || *p.Replicas > maxReplicas):
		return "the number of replicas is out of range"
	case (p.Nodes != nil && !validIDs(*p.Nodes)) || !validIDs(p.Also):
		return "a node's id is malformed, or there are too many"
	case p.Labels != nil && !validLabels(*p.Labels):
		return "the labels are malformed"
	case !validConsents(p.Replaces):
		return "a confirmed replica is malformed, or there are too many"
	}
	return ""
}

func validIDs(ids []NodeID) bool {
	return len(ids) <= maxNodeList && !slices.ContainsFunc(ids, func(id NodeID) bool { return !validID(string(id)) })
}

func validModel(name string) bool {
	if len(name) > maxModelName || CanonicalModel(name) == "" {
		return false
	}
	return !strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == 0x7f })
}

func validDigest(d string) bool {
	return len(d) == 64 && strings.Trim(d, "0123456789abcdef") == ""
}

func validLabels(labels map[string]string) bool {
	for k, v := range labels {
		if k == "" || len(k) > 128 || len(v) > 256 {
			return false
		}
	}
	return len(labels) <= maxLabels
}

func (s *State) place(p *Place) (*State, error) {
	key := CanonicalModel(p.Model)
	w, known := s.Models[key]
	var conflict error
	if p.Seen != 0 && p.Seen != w.Version {
		conflict = fmt.Errorf("place model %s: its placement was changed in the meantime; check it and try again: %w", p.Model, ErrChanged)
	}
	if !known || w.Deleted != nil {
		if conflict != nil {
			return s, conflict
		}
		if p.Digest == nil {
			return s, fmt.Errorf("place model %s: %w; pull it first", p.Model, ErrUnknownModel)
		}
		w = Desired{Name: p.Model, Replicas: 1}
	}
	old := w
	w = w.changed(p)
	if err := s.checkDesired(p.Model, w); err != nil {
		return s, err
	}
	if known && s.Models[key].Deleted == nil && old.SameAs(w) {
		return s, nil // despite a conflict: the proposer may repeat a command whose response was lost
	}
	if conflict != nil {
		return s, conflict
	}
	n := s.next()
	w.Version = n.Version
	n.Models = maps.Clone(s.Models)
	if !known && len(n.Models) >= maxDesired && !n.dropOldestDeleted() {
		return s, fmt.Errorf("place model %s: the limit of %d placed models is reached: %w", p.Model, maxDesired, ErrBadCommand)
	}
	n.Models[key] = w
	return n, nil
}

// checkDesired returns an error if w names a node that is not a member, or contradicts itself.
func (s *State) checkDesired(name string, w Desired) error {
	for _, id := range slices.Concat(w.Nodes, w.Also) {
		if _, ok := s.Members[id]; !ok {
			return fmt.Errorf("place model %s: node %s: %w", name, id, ErrUnknownNode)
		}
	}
	if w.Nodes != nil && w.Replicas.Of(len(w.Nodes)) > len(w.Nodes) {
		return Explained(ErrContradiction,
			fmt.Sprintf("%s cannot have %d replicas, because the placement's list of nodes has only %d", name, w.Replicas, len(w.Nodes)))
	}
	if w.Split && (w.Replicas != 1 || len(w.Nodes) != 1) {
		return Explained(ErrContradiction,
			fmt.Sprintf("to split %s across several nodes, name exactly one node as its head node and do not set a number of replicas",
				name))
	}
	return nil
}

// changed returns w with the changes of p.
func (w Desired) changed(p *Place) Desired {
	isNewDigest := p.Digest != nil && *p.Digest != w.Digest
	if isNewDigest || len(p.Replaces) > 0 {
		w.Replaces = slices.Clone(p.Replaces)
	}
	if p.Digest != nil {
		w.Made = p.Made || (w.Made && w.Digest == *p.Digest)
		w.Digest = *p.Digest
	}
	if p.Replicas != nil {
		w.Replicas = *p.Replicas
	}
	if p.Nodes != nil {
		w.Nodes, w.Also = mergeNodes(nil, *p.Nodes), nil
	}
	w.Also = mergeNodes(w.Also, p.Also)
	if w.Nodes != nil {
		w.Nodes = mergeNodes(w.Nodes, p.Also)
	}
	if p.Labels != nil {
		w.Labels = nil
		if len(*p.Labels) > 0 {
			w.Labels = maps.Clone(*p.Labels)
		}
	}
	if p.Pin != nil {
		w.Pin = *p.Pin
	}
	if p.Preload != nil {
		w.Preload = *p.Preload
	}
	if p.Split != nil {
		w.Split, w.OrWhole = *p.Split, *p.Split && p.OrWhole
	} else if p.Replicas != nil || p.Nodes != nil || len(p.Also) > 0 {
		w.Split, w.OrWhole = false, false
	}
	return w
}

// mergeNodes returns the nodes of both lists, sorted and without duplicates; nil for none.
func mergeNodes(nodes, more []NodeID) []NodeID {
	all := slices.Concat(nodes, more)
	slices.Sort(all)
	return slices.Compact(all)
}

// SameAs compares the name, the digest and the settings.
func (w Desired) SameAs(o Desired) bool {
	return w.Name == o.Name && w.Digest == o.Digest && w.Replicas == o.Replicas &&
		slices.Equal(w.Nodes, o.Nodes) && slices.Equal(w.Also, o.Also) &&
		maps.Equal(w.Labels, o.Labels) && w.Pin == o.Pin && w.Preload == o.Preload &&
		w.Split == o.Split && w.OrWhole == o.OrWhole && w.Made == o.Made &&
		slices.EqualFunc(w.Replaces, o.Replaces, Consent.equal)
}

// dropOldestDeleted removes the model with the oldest deletion from s.Models, which the caller must own. It returns
// false if no model was deleted.
func (s *State) dropOldestDeleted() bool {
	oldest := ""
	for key, w := range s.Models {
		if w.Deleted != nil && (oldest == "" || w.Version < s.Models[oldest].Version) { // each deletion has its own version
			oldest = key
		}
	}
	delete(s.Models, oldest)
	return oldest != ""
}

// forget deletes a model, also one that is deleted already: nodes may have received replicas since then. A command without an id may be a
// repetition. It then changes nothing if its time is not after that of the deletion.
func (s *State) forget(f *Forget, at time.Time, anonymous bool) (*State, error) {
	key := CanonicalModel(f.Model)
	w, known := s.Models[key]
	if (f.Kept && (!known || w.Deleted != nil)) || (anonymous && w.Deleted != nil && !at.After(*w.Deleted)) {
		return s, nil
	}
	if f.Seen != 0 && f.Seen != w.Version {
		return s, fmt.Errorf("forget model %s: its placement was changed in the meantime; check it and try again: %w", f.Model, ErrChanged)
	}
	n := s.next()
	n.Models = maps.Clone(s.Models)
	if f.Kept {
		delete(n.Models, key)
		return n, nil
	}
	if !known && len(n.Models) >= maxDesired && !n.dropOldestDeleted() {
		return s, fmt.Errorf("forget model %s: the limit of %d placed models is reached: %w", f.Model, maxDesired, ErrBadCommand)
	}
	n.Models[key] = Desired{Name: f.Model, Digest: cmp.Or(w.Digest, f.Digest), Replicas: 1, Deleted: &at, Version: n.Version}
	return n, nil
}

// DesiredModel returns the Desired of a model, whose name may have any spelling. It returns false if nobody placed the model or somebody
// deleted it.
func (s *State) DesiredModel(name string) (Desired, bool) {
	w, ok := s.Models[CanonicalModel(name)]
	return w, ok && w.Deleted == nil
}

// Takes reports whether deleting the model also deletes this replica. A machine's own model stays. So does a created one,
// if the cluster had agreed on another digest for the name.
func (w Desired) Takes(m Model) bool {
	return m.Placed && (!m.Made || w.Digest == m.Of())
}

// withoutNode returns the models after the removal of a node.
func withoutNode(models map[string]Desired, id NodeID, version uint64) map[string]Desired {
	changed := maps.Clone(models)
	for key, w := range models {
		if !slices.Contains(w.Nodes, id) && !slices.Contains(w.Also, id) {
			continue
		}
		removed := func(other NodeID) bool { return other == id }
		w.Nodes, w.Also = slices.DeleteFunc(slices.Clone(w.Nodes), removed), slices.DeleteFunc(slices.Clone(w.Also), removed)
		if len(w.Also) == 0 {
			w.Also = nil
		}
		if len(w.Nodes) == 0 {
			w.Nodes, w.Split, w.OrWhole = nil, false, false // now any node may hold the model
		} else if w.Replicas != EveryNode {
			w.Replicas = min(w.Replicas, Replicas(len(w.Nodes)))
		}
		w.Version = version
		changed[key] = w
	}
	return changed
}
