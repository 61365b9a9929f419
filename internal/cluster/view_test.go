package cluster

import (
	"testing"
	"time"
)

func TestAwayNamesTheDeadHoldersOfAModel(t *testing.T) {
	home := time.FixedZone("home", 2*3600)
	now := time.Date(2026, 12, 17, 13, 0, 0, 0, home)
	node := func(name string, c Condition, last time.Time, models ...string) *Node {
		n := &Node{ID: NodeID(name), Name: name, Condition: c, LastSeen: last.UTC(), Engine: &Engine{Kind: Ollama, Abilities: abilitiesOf(Ollama)}}
		for _, m := range models {
			n.Models = append(n.Models, Model{Name: m, Digest: "1"})
		}
		return n
	}
	stopped := node("attic", Dead, time.Date(2026, 12, 17, 11, 2, 0, 0, home), "asleep:latest")
	stopped.Leaving = true
	v := NewView("desk", now, []*Node{
		node("desk", Alive, now, "mine:latest", "both:latest"),
		node("laptop", Dead, time.Date(2026, 12, 17, 9, 48, 59, 0, home), "noise:latest", "both:latest", "two:7b"),
		node("tower", Dead, time.Date(2026, 12, 16, 23, 5, 0, 0, home), "two:7b"),
		node("lost", Dead, time.Time{}, "old:latest"),
		stopped,
	})
	for model, want := range map[string]string{
		"noise":        "noise is only on laptop, unreachable since 09:48",
		"NOISE:latest": "NOISE is only on laptop, unreachable since 09:48",
		"two:7b":       "two:7b is only on laptop, unreachable since 09:48, and on tower, unreachable since Dec 16",
		"old":          "old is only on lost, unreachable",
		"asleep":       "asleep is only on attic, offline since 11:02",
		"mine":         "",
		"both":         "",
		"nothing":      "",
	} {
		if got := v.Away(model); got != want {
			t.Errorf("%s: %q, want %q", model, got, want)
		}
	}
}

func TestOnlyOnListsModelsWithoutAnotherGoodCopy(t *testing.T) {
	whole, weights := Model{Name: "m", Digest: "d"}, Model{Name: "M:latest", Weights: "d"}
	for name, c := range map[string]struct {
		mine   Model
		others []*Node
		only   bool
	}{
		"a copy":                       {whole, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{whole}}}, false},
		"a copy that is away":          {whole, []*Node{{ID: "b", Condition: Dead, State: Active, Models: []Model{whole}}}, true},
		"a copy that is drained":       {whole, []*Node{{ID: "b", Condition: Alive, State: Drained, Models: []Model{whole}}}, true},
		"a damaged copy":               {whole, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{{Name: "m", Digest: "d", Damaged: true}}}}, true},
		"another model of the name":    {whole, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{{Name: "m", Digest: "e"}}}}, true},
		"only the weights":             {whole, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{weights}}}, true},
		"weights, and the whole":       {weights, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{whole}}}, false},
		"weights, and weights":         {weights, []*Node{{ID: "b", Condition: Alive, State: Active, Models: []Model{weights}}}, false},
		"a node that has no others":    {whole, nil, false},
		"a node that others know less": {whole, []*Node{{ID: "b", Condition: Alive, State: Active}}, true},
	} {
		v := NewView("a", time.Time{}, append([]*Node{{ID: "a", Models: []Model{c.mine}}}, c.others...))
		if only := v.OnlyOn("a"); (len(only) == 1) != c.only {
			t.Errorf("%s: %v", name, only)
		}
	}
}

func TestOnlyOnComparesModelsWithoutDigestsBySize(t *testing.T) {
	for otherSize, want := range map[int64]int{5: 0, 0: 0, 6: 1} {
		v := NewView("a", time.Time{}, []*Node{
			{ID: "a", Models: []Model{{Name: "m", Size: 5}}},
			{ID: "b", Condition: Alive, State: Active, Models: []Model{{Name: "m", Size: otherSize}}},
		})
		if got := len(v.OnlyOn("a")); got != want {
			t.Errorf("sizes 5 and %d: got %d last replicas, want %d", otherSize, got, want)
		}
	}
}
