package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// UserRights is a user with the rights that a Key gives, but without the key.
type UserRights struct {
	Name     string   `json:"name"`
	Role     UserRole `json:"role"`
	Models   []string `json:"models,omitempty"`
	Limits   []Limit  `json:"limits,omitempty"`
	Priority Priority `json:"priority,omitzero"`
}

// UserRights returns the key's user and rights.
func (k Key) UserRights() UserRights {
	return UserRights{k.User, k.Role, k.Models, k.Limits, k.Priority}
}

// malformed returns what is malformed about the user, or "".
func (p UserRights) malformed() string {
	switch {
	case !validName(p.Name) || strings.ToLower(p.Name) != p.Name:
		return "the user's name is malformed"
	case !slices.Contains(UserRoles(), p.Role):
		return "the role is unknown"
	case len(p.Models) > 100 || slices.ContainsFunc(p.Models, func(p string) bool { return !ValidPattern(p) }):
		return "a model pattern is malformed"
	case slices.Contains(p.Limits, Limit{}):
		return "a limit is empty"
	case CheckLimits(p.Limits) != nil:
		return "two limits are of the same kind"
	}
	return ""
}

// Users returns the names of all who have a key or an invitation, also an expired one, or who wait for a key.
func (s *State) Users() map[string]bool {
	names := map[string]bool{}
	for _, k := range s.Keys {
		names[k.User] = true
	}
	for name := range s.Keyless {
		names[name] = true
	}
	return names
}

// Restore adds models and users from a backup: all of them, or none. It changes no model that is placed in the cluster, and no user whom
// the cluster knows. So the State only goes forward, and keeps its Incarnation.
//
// A large Restore comes in parts, because Raft must get each command through a slow link in time. The last part puts all into effect.
type Restore struct {
	// ID is the same in all parts. Part counts them from 0, and More is set in all but the last one.
	ID   string `json:"id"`
	Part int    `json:"part,omitempty"`
	More bool   `json:"more,omitempty"`
	// The Version of each model is that of the deletion which the proposer saw; 0 if the State did not know the name.
	Models []Desired    `json:"models,omitempty"`
	Users  []UserRights `json:"people,omitempty"`
	// Settings are those that the cluster lacks.
	Settings Settings `json:"settings,omitempty"`
}

// Parts splits a Restore into parts that each fit into a command.
func (r Restore) Parts() []*Restore {
	parts, used := []*Restore{{ID: NewCommandID()}}, 0
	partFor := func(item any) *Restore {
		text, _ := json.Marshal(item) // Command.Encode reports an error
		if used += len(text) + 1; used > MaxCommand-1024 {
			parts[len(parts)-1].More = true
			parts, used = append(parts, &Restore{ID: parts[0].ID, Part: len(parts)}), len(text)
		}
		return parts[len(parts)-1]
	}
	for _, w := range r.Models {
		part := partFor(w)
		part.Models = append(part.Models, w)
	}
	for _, p := range r.Users {
		part := partFor(p)
		part.Users = append(part.Users, p)
	}
	for _, s := range r.Settings {
		part := partFor(s)
		part.Settings = append(part.Settings, s)
	}
	return parts
}

// Malformed returns what is malformed about the models, users and settings, or "".
func (r Restore) Malformed() string {
	if len(r.Settings) > maxSettings {
		return "it has too many settings"
	}
	for _, s := range r.Settings {
		if why := s.Malformed(); why != "" {
			return why
		}
	}
	for _, w := range r.Models {
		why := (&Place{
			Model: w.Name, Digest: &w.Digest, Replicas: &w.Replicas, Nodes: &w.Nodes, Also: w.Also, Labels: &w.Labels,
		}).malformed()
		if w.Deleted != nil {
			why = "it is deleted"
		}
		if len(w.Replaces) > 0 {
			why = "it would replace replicas that users added"
		}
		if why != "" {
			return fmt.Sprintf("model %.80q: %s", w.Name, why)
		}
	}
	for _, p := range r.Users {
		if why := p.malformed(); why != "" {
			return fmt.Sprintf("user %.80q: %s", p.Name, why)
		}
	}
	return ""
}

func (s *State) restore(r Restore) (*State, error) {
	if r.Part != 0 {
		earlier := s.Restoring
		if earlier == nil || earlier.ID != r.ID || earlier.Part != r.Part-1 {
			return s, Explained(ErrChanged, "another restore was started in the meantime")
		}
		r.Models, r.Users = slices.Concat(earlier.Models, r.Models), slices.Concat(earlier.Users, r.Users)
		r.Settings = slices.Concat(earlier.Settings, r.Settings)
	}
	added := 0
	for _, w := range r.Models {
		if _, known := s.Models[CanonicalModel(w.Name)]; !known {
			added++
		}
	}
	if max(len(r.Models), len(s.Models)+added) > maxDesired || len(s.Keyless)+len(r.Users) > maxKeys {
		return s, Explained(ErrNotAllowed,
			fmt.Sprintf("the cluster would have more than %d models or %d users: restore into a new cluster", maxDesired, maxKeys))
	}
	n := s.next()
	if r.More {
		n.Restoring = &r
		return n, nil
	}
	n.Restoring, n.Models, n.Keyless = nil, maps.Clone(s.Models), maps.Clone(s.Keyless)
	for _, w := range r.Models {
		key := CanonicalModel(w.Name)
		if old, known := s.Models[key]; (known && old.Deleted == nil) || old.Version != w.Version {
			return s, Explained(ErrChanged, "the model "+w.Name+" was changed in the meantime")
		}
		w.Nodes, w.Also, w.Version = mergeNodes(nil, w.Nodes), mergeNodes(nil, w.Also), n.Version
		if err := s.checkDesired(w.Name, w); err != nil {
			return s, err
		}
		n.Models[key] = w
	}
	known := s.Users()
	for _, p := range r.Users {
		if known[p.Name] {
			return s, Explained(ErrChanged, "the user "+p.Name+" was added in the meantime")
		}
		n.Keyless[p.Name] = p
	}
	if err := n.restoreSettings(r.Settings); err != nil {
		return s, err
	}
	return n, nil
}

// dropKeyless removes a user from s.Keyless. The caller must own s: see next.
func (s *State) dropKeyless(name string) {
	if _, ok := s.Keyless[name]; ok {
		s.Keyless = maps.Clone(s.Keyless)
		delete(s.Keyless, name)
	}
}
