package cluster

import (
	"slices"
	"testing"
)

func TestRemovingAnAliasRemovesOnlyItsOwnDefaultForThinking(t *testing.T) {
	var (
		alias = Setting{Name: "schedule.aliases.voice", Value: "m"}
		other = Setting{Name: "schedule.think.voice.2", Value: "low"}
		think = Setting{Name: "schedule.think.voice:latest", Value: "false"}
	)
	for name, tc := range map[string]struct {
		change Configure
		want   Settings
	}{
		"the alias is removed":   {Configure{Name: alias.Name, Unset: true}, Settings{other}},
		"the default is removed": {Configure{Name: think.Name, Unset: true}, Settings{alias, other}},
		"the alias is changed":   {Configure{Name: alias.Name, Value: "n"}, Settings{{Name: alias.Name, Value: "n"}, other, think}},
	} {
		if got := (Settings{alias, other, think}).After(tc.change); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
