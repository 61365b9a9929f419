package cluster

import (
	"strings"
	"testing"
)

func TestVersionsAreComparedAsOllamaDoes(t *testing.T) {
	for _, c := range []struct {
		has, requires string
		tooOld        bool
	}{
		{"0.33.0", "0.40.0", true},
		{"0.9.6", "v0.10", true},
		{"0.39.9-rc1", "0.40.0", true},
		{"0.40.0", "0.40.0", false},
		{"0.40.0-rc1", "0.40.0", false},
		{"0.40.0-12-gabcdef0-dirty", "0.40.0", false},
		{"0.100.0", "0.40.0", false},
		{"0.0.0", "0.40.0", false},
		{"", "0.40.0", false},
		{"nightly", "0.40.0", false},
		{"0.33.0", "", false},
		{"0.33.0", "soon\x1b[2J", false},
		{"0.33.0", "9.0.0-" + strings.Repeat("a", 100), false},
	} {
		e := &Engine{Kind: Ollama, Abilities: abilitiesOf(Ollama), Version: c.has}
		if got := e.TooOldFor(ParseRequires(c.requires)); got != c.tooOld {
			t.Errorf("%+v: %v", c, got)
		}
	}
	for _, e := range []*Engine{nil, {Kind: OpenAI, Version: "0.9.0"}} {
		if e.TooOldFor("0.40.0") {
			t.Errorf("%+v is too old", e)
		}
	}
}
