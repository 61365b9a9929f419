package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	maxSettings     = 1000
	maxSettingName  = 300  // bytes
	maxSettingValue = 2048 // bytes
)

// Setting is a value that the cluster keeps for all nodes, or for one. Only package config knows what it means.
type Setting struct {
	Node NodeID `json:"node,omitempty"` // "" means all nodes
	// Name is a path such as "models.replicas". Each entry of a map is a Setting of its own: "schedule.aliases.gpt-4o".
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Secret reports whether the value must stay out of responses, logs and backups.
func (s Setting) Secret() bool { return s.Name == "fault.webhook" }

// thinkPrefix, followed by an alias's name, is the setting for that alias's default for thinking.
const thinkPrefix = "schedule.think."

func (s Setting) isThink() bool { return strings.HasPrefix(s.Name, thinkPrefix) }

// isThinkOf reports whether s is the default for thinking of the alias that another setting defines.
func (s Setting) isThinkOf(other Setting) bool {
	alias, isAlias := strings.CutPrefix(other.Name, "schedule.aliases.")
	return isAlias && s.isThink() && CanonicalModel(s.Name[len(thinkPrefix):]) == CanonicalModel(alias)
}

// Malformed returns what is malformed about the setting, or "".
func (s Setting) Malformed() string {
	text := s.Name + " " + s.Value
	switch {
	case s.Name == "" || len(s.Name) > maxSettingName:
		return fmt.Sprintf("a setting's name must have 1 to %d bytes", maxSettingName)
	case len(s.Value) > maxSettingValue:
		return fmt.Sprintf("a setting's value must have at most %d bytes", maxSettingValue)
	case !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return "a setting must be printable text on one line"
	}
	return ""
}

// Settings is an immutable list, sorted by name and node.
type Settings []Setting

func (all Settings) find(s Setting) (int, bool) {
	return slices.BinarySearchFunc(all, s, func(a, b Setting) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node))
	})
}

// Has reports whether the list has any value for the name and node of s.
func (all Settings) Has(s Setting) bool {
	_, found := all.find(s)
	return found
}

// With returns a list in which some settings are added or replaced.
func (all Settings) With(more ...Setting) Settings {
	all = slices.Clone(all)
	for _, s := range more {
		if i, found := all.find(s); found {
			all[i] = s
		} else {
			all = slices.Insert(all, i, s)
		}
	}
	return all
}

// Without returns a list without the settings that match. An empty one is nil, so that a State equals its decoded snapshot.
func (all Settings) Without(matches func(Setting) bool) (rest Settings) {
	for _, s := range all {
		if !matches(s) {
			rest = append(rest, s)
		}
	}
	return rest
}

// For returns the settings that apply to a node.
func (all Settings) For(id NodeID) Settings {
	return all.Without(func(s Setting) bool { return s.Node != "" && s.Node != id })
}

// After returns the list after a change. Removing an alias also removes its default for thinking.
func (all Settings) After(c Configure) Settings {
	if c.Unset {
		return all.Without(func(s Setting) bool { return (s.Name == c.Name && s.Node == c.Node) || s.isThinkOf(c.Setting) })
	}
	return all.With(c.Setting)
}

// Configure sets or removes one Setting.
type Configure struct {
	Setting
	Unset bool `json:"unset,omitempty"`
	// Seen is the State.SettingsVersion with which the proposer validated the change. The change is refused if the settings have changed
	// since then, because two values may each be valid and still conflict.
	Seen uint64 `json:"seen,omitempty"`
}

func (s *State) configure(c Configure) (*State, error) {
	settings := s.Settings.After(c)
	if slices.Equal(settings, s.Settings) {
		return s, nil
	}
	if c.Seen != s.SettingsVersion {
		return s, Explained(ErrChanged, "the settings were changed in the meantime")
	}

	next := s.next()
	if err := next.setSettings(settings); err != nil {
		return s, err
	}
	return next, nil
}

// restoreSettings adds settings that s lacks. s must be an unpublished copy from State.next.
func (s *State) restoreSettings(more Settings) error {
	if len(more) == 0 {
		return nil
	}
	if slices.ContainsFunc(more, s.Settings.Has) {
		return Explained(ErrChanged, "a setting was changed in the meantime")
	}
	return s.setSettings(s.Settings.With(more...))
}

// setSettings replaces all settings. s must be an unpublished copy from State.next.
func (s *State) setSettings(all Settings) error {
	if len(all) > maxSettings {
		const advice = "remove some with `ollamamax config unset NAME`"
		return Explained(ErrNotAllowed, fmt.Sprintf("the limit of %d settings is reached: %s", maxSettings, advice))
	}

	for _, setting := range all {
		_, isMember := s.Members[setting.Node]
		if setting.Node != "" && !isMember {
			return fmt.Errorf("set %s: %w", setting.Name, ErrUnknownNode)
		}
	}

	s.Settings = all
	s.SettingsVersion = s.Version
	return nil
}
