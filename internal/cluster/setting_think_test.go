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

func TestADefaultForThinkingIsStoredOnlyAfterTheUpgrade(t *testing.T) {
	alias, think := Setting{Name: "schedule.aliases.voice"}, Setting{Name: "schedule.think.voice"}
	for name, tc := range map[string]struct {
		command Command
		want    int
	}{
		"an alias":                {Command{Configure: &Configure{Setting: alias}}, OldestPeerFormat},
		"a default":               {Command{Configure: &Configure{Setting: think}}, thinkFormat},
		"a backup with an alias":  {Command{Restore: &Restore{Settings: Settings{alias}}}, OldestPeerFormat},
		"a backup with a default": {Command{Restore: &Restore{Settings: Settings{alias, think}}}, thinkFormat},
	} {
		if got := tc.command.ForPreviousRelease().Format(); got != tc.want {
			t.Errorf("%s: got the format %d, want %d", name, got, tc.want)
		}
	}
}
