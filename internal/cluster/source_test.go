package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// holderOfM returns a node with a ready Ollama that has got the agreed version of m at a second. Changes may alter both.
func holderOfM(id NodeID, second int64, changes ...func(*Node)) *Node {
	n := &Node{ID: id, Name: string(id), Condition: Alive, StateFormat: StateFormat}
	n.Engine = &Engine{Kind: Ollama, Condition: EngineReady}
	n.Models = []Model{{Name: "m", Digest: digestOf(0), Placed: true, ModifiedAt: time.Unix(second, 0)}}
	for _, change := range changes {
		change(n)
	}
	return n
}

func withOriginal(n *Node)     { n.Models[0].Placed = false }
func withUse(n *Node)          { n.Models[0].Used = true }
func withOtherVersion(n *Node) { n.Models[0].Digest = digestOf(1) }
func withoutModel(n *Node)     { n.Models = nil }
func switchedOff(n *Node)      { n.Condition = Dead }
func afterDeletion(n *Node)    { n.Deletions = []Deletion{{Name: "m:latest", Kind: ByOwner}} }

func TestWhoIsTheSourceOfAModel(t *testing.T) {
	awaitsQuorum := func(n *Node) { n.DeferredDeletions = map[string][]Consent{"m:latest": nil} }
	b := holderOfM("b", 2)
	for name, tc := range map[string]struct {
		nodes []*Node
		want  NodeID
	}{
		"a is off":                       {[]*Node{holderOfM("a", 1, withOriginal, switchedOff), b}, "a"},
		"a has lost its model store":     {[]*Node{holderOfM("a", 1, withoutModel), b}, "a"},
		"a has deleted its replica":      {[]*Node{holderOfM("a", 1, withoutModel, afterDeletion), b}, "b"},
		"a is deleting all replicas":     {[]*Node{holderOfM("a", 1, withoutModel, afterDeletion, awaitsQuorum), b}, "a"},
		"a has pulled it again":          {[]*Node{holderOfM("a", 3, afterDeletion), b}, "a"},
		"nobody has the version":         {[]*Node{holderOfM("b", 1, withOriginal, withOtherVersion)}, "a"},
		"the oldest replica inherits":    {[]*Node{b, holderOfM("c", 1)}, "c"},
		"one that is online comes first": {[]*Node{b, holderOfM("c", 1, switchedOff)}, "b"},
		"a used one comes before that":   {[]*Node{b, holderOfM("c", 3, withUse, switchedOff)}, "c"},
		"an original comes before all":   {[]*Node{holderOfM("b", 1, withUse), holderOfM("c", 3, withOriginal, switchedOff)}, "c"},
	} {
		desired := Desired{Name: "m", Digest: digestOf(0), Source: "a"}
		if got := NewView("b", start, tc.nodes).Source(desired); got != tc.want {
			t.Errorf("%s: got the source %q, want %q", name, got, tc.want)
		}
	}
}

func TestAModelOfAnEarlierReleaseGetsItsSourceOnceAllNodesHaveReported(t *testing.T) {
	isStarting := func(n *Node) { n.Engine.Condition = EngineDown }
	isOld := func(n *Node) { n.StateFormat = format14 - 1 }
	hasNoEngine := func(n *Node) { n.Engine = nil }
	for name, tc := range map[string]struct {
		b       *Node
		want    NodeID
		isKnown bool
	}{
		"an original":                    {holderOfM("b", 2, withOriginal), "b", true},
		"only managed replicas":          {holderOfM("b", 2, withUse), "", true},
		"an original of another version": {holderOfM("b", 2, withOriginal, withOtherVersion), "", true},
		"a node without an engine":       {holderOfM("b", 2, withoutModel, hasNoEngine), "", true},
		"an Ollama that is down":         {holderOfM("b", 2, withoutModel, isStarting), "", false},
		"a saved entry of 0.10.0":        {holderOfM("b", 2, withOriginal, isOld), "", false},
	} {
		v := NewView("a", start, []*Node{holderOfM("a", 1), tc.b})
		if got, isKnown := v.FindSource(Desired{Name: "m", Digest: digestOf(0)}); got != tc.want || isKnown != tc.isKnown {
			t.Errorf("%s: got %q (known: %t), want %q (%t)", name, got, isKnown, tc.want, tc.isKnown)
		}
	}
}

func pulledAt(source NodeID, version int) Command {
	return placed("m", func(p *Place) { p.Digest, p.Source = ref(digestOf(version)), &source })
}

func TestOnlyANewVersionOrAnHeirChangesTheSource(t *testing.T) {
	s, _ := founded(t)
	s = must(t, s, pulledAt("a", 0))
	version := s.Models["m:latest"].Version
	if again := must(t, s, pulledAt("b", 0)); again != s {
		t.Errorf("got %+v after a pull of the same version elsewhere, want no change", again.Models)
	}

	s = must(t, s, placed("m", func(p *Place) { p.Source, p.Stays, p.Counted = ref(NodeID("b")), ref(true), true }))
	want := Desired{Name: "m", Digest: digestOf(0), Replicas: 1, Source: "b", Stays: true, Counted: true, Version: version}
	if diff := cmp.Diff(want, s.Models["m:latest"]); diff != "" {
		t.Errorf("the model differs after it got an heir (-want +got):\n%s", diff)
	}

	if got := must(t, s, pulledAt("a", 1)).Models["m:latest"]; got.Source != "a" || got.Version == version {
		t.Errorf("got %+v after a new version, want the source a and a new Version", got)
	}
}

func TestASourcesDeletionIsRefusedIfTheModelIsNoLongerOnlyItsOwn(t *testing.T) {
	for name, tc := range map[string]struct {
		meanwhile []Command
		want      error
	}{
		"nothing happens":          {},
		"somebody places it":       {[]Command{placed("m", func(p *Place) { p.Stays = ref(true) })}, ErrChanged},
		"it gets another source":   {[]Command{placed("m", func(p *Place) { p.Source = ref(NodeID("b")) })}, ErrChanged},
		"it is deleted and pulled": {[]Command{{At: start, Forget: &Forget{Model: "m"}}, pulledAt("a", 0)}, ErrChanged},
	} {
		s, _ := founded(t)
		s = must(t, s, pulledAt("a", 0))
		deletion := Command{At: start, Forget: &Forget{Model: "m", Source: "a", Seen: s.Models["m:latest"].Version}}
		for _, c := range tc.meanwhile {
			s = must(t, s, c)
		}

		if _, err := s.Apply(deletion); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}

func TestADeletionCoversNoOriginalAndAUsedReplicaOnlyIfItIsForTheCluster(t *testing.T) {
	for _, tc := range []struct {
		source NodeID
		model  Model
		want   bool
	}{
		{"", Model{}, false},
		{"a", Model{}, false},
		{"a", Model{Placed: true}, true},
		{"a", Model{Placed: true, Used: true}, false},
		{"", Model{Placed: true, Used: true}, true},
	} {
		if got := (Desired{Source: tc.source}).DeletionCovers(tc.model); got != tc.want {
			t.Errorf("source %q, managed %t, used %t: got %t, want %t", tc.source, tc.model.Placed, tc.model.Used, got, tc.want)
		}
	}
}

func TestOnlyTheDigestThatAPullHasFoundCountsAsResolved(t *testing.T) {
	first := digestOf(0)
	second := digestOf(1)
	desired := Desired{Name: "m"}
	for _, step := range []struct {
		name   string
		change Place
		want   bool
	}{
		{"an import is placed", Place{Digest: &first, Made: true}, false},
		{"its digest is repeated", Place{Digest: &first}, false},
		{"a pull finds it", Place{Resolved: ref(true)}, true},
		{"it is pinned", Place{Pin: ref(true)}, true},
		{"a create replaces it", Place{Digest: &second, Made: true}, false},
		{"0.10.0 pulls another version", Place{Digest: &first}, true},
		{"a variant is placed", Place{Digest: &second, Resolved: ref(false)}, false},
	} {
		desired = desired.changed(&step.change)
		if got := desired.IsResolved(); got != step.want {
			t.Errorf("after %s: got resolved %t, want %t", step.name, got, step.want)
		}
	}
}
