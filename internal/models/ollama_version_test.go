package models

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const upgradeOld = "m:latest requires Ollama 0.40.0 or newer: upgrade Ollama on old (0.33.0)"

func (g *group) publishForNewOllama(name string) manifest.Manifest {
	return g.publish(name, some(3000, 7), []byte(`{"requires":"0.40.0"}`))
}

// ollamaByName gives the node "old" Ollama 0.33, and the others 0.40.
func ollamaByName(n *member) {
	n.ollama = "0.40.4"
	if n.id == "old" {
		n.ollama = "0.33.0"
	}
}

func TestAnOutdatedOllamaGetsNoScoringCopy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, n := range newGroup(t, "new", "old").start(ollamaByName) {
			_, err := n.ScoringCopies().Of(t.Context(), cluster.Model{Name: "ranker:latest"})
			if isRefused := errors.Is(err, errOutdatedForScoring); isRefused != (n.id == "old") {
				t.Errorf("%s: got %v, want a refusal for its version only on old", n.id, err)
			}
		}
	})
}

func TestAnUpdateKeepsTheOldVersionOnAnOllamaThatIsTooOld(t *testing.T) {
	for _, entry := range []int{0, 1} {
		t.Run("", func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "new", "old")
				nodes := g.start(ollamaByName)
				before := g.publish("m", some(3000, 1), []byte("{}"))
				if err := nodes[0].pull("m", 2); err != nil {
					t.Fatal(err)
				}
				after := g.publishForNewOllama("m")
				warning, err := nodes[entry].pullAs(t.Context(), cluster.Caller{Unaddressed: true}, Request{Here: true}, "m")
				if err != nil || !strings.Contains(warning, "requires Ollama 0.40.0 or newer: upgrade Ollama on old (0.33.0)") {
					t.Errorf("%q, %v", warning, err)
				}
				nodes[0].hasSoon("m", after)
				<-time.After(time.Minute) // like 0.5.0, the holder does not report the requirement, so the leader tries
				if held, _ := nodes[1].localModel("m:latest"); held.Digest != before.Model {
					t.Errorf("the old Ollama has %q", held.Digest)
				}
			})
		})
	}
}

func TestAnOllamaThatIsTooOldGetsTheModelInNoWay(t *testing.T) {
	for name, pull := range map[string]func(*member, manifest.Manifest) error{
		"no other node can take it": func(n *member, _ manifest.Manifest) error { return n.pullHere("m") },
		"no quorum": func(n *member, _ manifest.Manifest) error {
			n.g.mu.Lock()
			n.g.cut = true
			n.g.mu.Unlock()
			return n.pullHere("m")
		},
		"an operator orders it": func(n *member, _ manifest.Manifest) error { return n.pull("m", cluster.EveryNode) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "old")
				old := g.start(ollamaByName)[0]
				m := g.publishForNewOllama("m")
				err := pull(old, m)
				if err == nil || !strings.Contains(err.Error(), "0.40.0 or newer") || !strings.Contains(err.Error(), "upgrade Ollama") {
					t.Errorf("the pull ends with %v", err)
				}
				if _, there := old.localModel("m:latest"); there || g.registry.Sent(m.Blobs[0].Digest) > 0 {
					t.Errorf("the weights were downloaded; installed: %v", there)
				}
			})
		})
	}
}

func TestANodeRefusesAModelThatItsOllamaIsTooOldFor(t *testing.T) {
	for _, hidden := range []bool{false, true} {
		t.Run("", func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "old")
				old := g.start(ollamaByName, func(n *member) {
					n.hidden = hidden
					n.write("other", 1000, 1)
				})[0]
				m := g.publishForNewOllama("m")
				err := old.Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, nil)
				if _, there := old.localModel("m:latest"); there || err == nil || !strings.Contains(err.Error(), upgradeOld) {
					t.Errorf("installed: %v: %v", there, err)
				}
			})
		})
	}
}
