package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// maxPatterns is the greatest number of model patterns in a key.
	maxPatterns = 100
	// maxPartSize is the greatest size of the items in one part of a Restore, in bytes. It leaves room for the rest of the command.
	maxPartSize = MaxCommand - 1024
)

// UserRights is a user with the rights that a Key gives, but without the key.
type UserRights struct {
	Name     string   `json:"name"`
	Role     UserRole `json:"role"`
	Models   []string `json:"models,omitempty"`
	Limits   []Limit  `json:"limits,omitempty"`
	Priority Priority `json:"priority,omitzero"`
	Account  string   `json:"account,omitempty"` // as in Key
}

// UserRights returns the key's user and rights.
func (k Key) UserRights() UserRights {
	return UserRights{Name: k.User, Role: k.Role, Models: k.Models, Limits: k.Limits, Priority: k.Priority, Account: k.Account}
}

// malformed returns what is malformed about the user, or "".
func (u UserRights) malformed() string {
	switch {
	case !validName(u.Name) || strings.ToLower(u.Name) != u.Name:
		return "the user's name is malformed"
	case !ValidAccount(u.Account):
		return "the account is malformed"
	case !slices.Contains(UserRoles(), u.Role):
		return "the role is unknown"
	case len(u.Models) > maxPatterns || slices.ContainsFunc(u.Models, func(pattern string) bool { return !ValidPattern(pattern) }):
		return "a model pattern is malformed"
	case slices.Contains(u.Limits, Limit{}):
		return "a limit is empty"
	case CheckLimits(u.Limits) != nil:
		return "two limits are of the same kind"
	}
	return ""
}

// Users returns the names of all users who have a key or an invitation, even an expired one, and of restored users without a key.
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
// the cluster knows. So unlike a recovery, it undoes nothing, and the State keeps its Incarnation.
//
// A large Restore comes in parts, because Raft must get each command through a slow link in time. The last part puts all into effect.
type Restore struct {
	// ID is the same in all parts. Part counts them from 0, and More is set in all but the last one.
	ID   string `json:"id"`
	Part int    `json:"part,omitempty"`
	More bool   `json:"more,omitempty"`
	// Models are unknown to the State, or deleted in it. The Version of each one is what the proposer saw there: that of the deletion,
	// or 0 for an unknown name.
	Models []Desired    `json:"models,omitempty"`
	Users  []UserRights `json:"people,omitempty"`
	// Settings are those that the cluster lacks.
	Settings Settings `json:"settings,omitempty"`
}

// Parts splits a Restore into parts that each fit into a command.
func (r Restore) Parts() []*Restore {
	current := &Restore{ID: NewCommandID()}
	parts := []*Restore{current}
	size := 0

	// partFor returns the part that takes the item. It begins a new one if the current part is full.
	partFor := func(item any) *Restore {
		// If the item cannot be encoded, Command.Encode reports that later.
		text, _ := json.Marshal(item)
		size += len(text) + len(",")
		if size > maxPartSize {
			current.More = true
			current = &Restore{ID: current.ID, Part: len(parts)}
			parts = append(parts, current)
			size = len(text)
		}
		return current
	}

	for _, desired := range r.Models {
		part := partFor(desired)
		part.Models = append(part.Models, desired)
	}
	for _, user := range r.Users {
		part := partFor(user)
		part.Users = append(part.Users, user)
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

	for _, desired := range r.Models {
		if why := malformedRestoredModel(desired); why != "" {
			return fmt.Sprintf("model %.80q: %s", desired.Name, why)
		}
	}

	for _, user := range r.Users {
		if why := user.malformed(); why != "" {
			return fmt.Sprintf("user %.80q: %s", user.Name, why)
		}
	}
	return ""
}

// malformedRestoredModel returns what is malformed about a model from a backup, or "".
func malformedRestoredModel(model Desired) string {
	if len(model.Replaces) > 0 {
		return "it would replace replicas that users added"
	}
	if model.Deleted != nil {
		return "it is deleted"
	}

	// The model must pass the same checks as a command that places it.
	command := Place{
		Model:    model.Name,
		Digest:   &model.Digest,
		Replicas: &model.Replicas,
		Nodes:    &model.Nodes,
		Also:     model.Also,
		Labels:   &model.Labels,
		Source:   &model.Source,
	}
	return command.malformed()
}

// restore applies one part of a Restore. The parts are collected in State.Restoring until the last one arrives.
func (s *State) restore(r Restore) (*State, error) {
	if r.Part != 0 {
		earlier := s.Restoring
		if earlier == nil || earlier.ID != r.ID || earlier.Part != r.Part-1 {
			return s, Explained(ErrChanged, "another restore was started in the meantime")
		}
		r.Models = slices.Concat(earlier.Models, r.Models)
		r.Users = slices.Concat(earlier.Users, r.Users)
		r.Settings = slices.Concat(earlier.Settings, r.Settings)
	}

	added := 0
	for _, desired := range r.Models {
		if _, known := s.Models[CanonicalModel(desired.Name)]; !known {
			added++
		}
	}
	tooManyModels := len(r.Models) > maxDesired || len(s.Models)+added > maxDesired
	tooManyUsers := len(s.Keyless)+len(r.Users) > maxKeys
	if tooManyModels || tooManyUsers {
		return s, Explained(ErrNotAllowed,
			fmt.Sprintf("the cluster would have more than %d models or %d users: restore into a new cluster", maxDesired, maxKeys))
	}

	next := s.next()
	if r.More {
		next.Restoring = &r
		return next, nil
	}
	next.Restoring = nil

	next.Models = maps.Clone(s.Models)
	for _, desired := range r.Models {
		key := CanonicalModel(desired.Name)
		old, known := s.Models[key]
		isPlaced := known && old.Deleted == nil
		if isPlaced || old.Version != desired.Version {
			return s, Explained(ErrChanged, "the model "+desired.Name+" was changed in the meantime")
		}

		desired.Nodes = mergeNodes(nil, desired.Nodes)
		desired.Also = mergeNodes(nil, desired.Also)
		desired.Version = next.Version
		if err := s.checkDesired(desired.Name, desired); err != nil {
			return s, err
		}
		next.Models[key] = desired
	}

	// A backup has no keys, so its users wait in Keyless until they get new ones.
	next.Keyless = maps.Clone(s.Keyless)
	knownUsers := s.Users()
	for _, user := range r.Users {
		if knownUsers[user.Name] {
			return s, Explained(ErrChanged, "the user "+user.Name+" was added in the meantime")
		}
		next.Keyless[user.Name] = user
	}

	if err := next.restoreSettings(r.Settings); err != nil {
		return s, err
	}
	return next, nil
}

// dropKeyless removes a user from s.Keyless. s must be an unpublished copy from State.next.
func (s *State) dropKeyless(name string) {
	if _, ok := s.Keyless[name]; ok {
		s.Keyless = maps.Clone(s.Keyless)
		delete(s.Keyless, name)
	}
}
