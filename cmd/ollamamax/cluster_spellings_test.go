package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// spelling is a way to write a model that Ollama 0.40 accepts. {name} is its name without the tag, {id} the 12 digits that `ollama list`
// shows, and {digest} all 64. In capitals, they stand for the same in upper case.
type spelling string

const (
	plainName spelling = "{name}:latest"
	listedID  spelling = "{id}"
)

// Every command accepts these.
var spellingsOfAName = []spelling{
	"{NAME}", "library/{name}", "https://registry.ollama.ai/library/{name}:latest", "http:///library/{name}",
}

// Only an rm accepts these, of the commands that can destroy a model.
var spellingsOfRm = []spelling{
	" {name}: local ", "ollama.com/library/{name}",
	"{ID}", "{digest}", "sha256:{id}", "sha256-{digest}", "{id}:latest", " {id} : LOCAL", "registry.ollama.ai/library/sha256-{id}",
	"http:///library/{id}", "llamacpp:{id}", "Llama.cpp : sha256:{digest}:local", "mlx:{id}",
}

func (s spelling) of(model, digest string) string {
	name := strings.TrimSuffix(model, ":latest")
	id := digest[:12]
	return strings.NewReplacer(
		"{name}", name, "{NAME}", strings.ToUpper(name), "{id}", id, "{ID}", strings.ToUpper(id), "{digest}", digest,
	).Replace(string(s))
}

func (s spelling) isID() bool { return !strings.Contains(strings.ToLower(string(s)), "{name}") }

// spellingsOf returns the spellings to try. All ways in share the code that reads a name, so only connect gets the rare ones.
func spellingsOf(way wayIn, command modelCommand) []spelling {
	spellings := []spelling{plainName}
	if command == rmModel && slices.Contains(ollamasWays, way) {
		spellings = append(spellings, listedID)
	}
	if way == throughConnect && command != pullIt {
		spellings = append(spellings, spellingsOfAName...)
	}
	if way == throughConnect && command == rmModel {
		spellings = append(spellings, spellingsOfRm...)
	}
	return spellings
}

// copyAs gives a model another name, as alice through connect.
func (h *household) copyAs(entry, source, destination string) {
	h.Helper()
	got := h.call(throughConnect, entry, "alice", "POST", "/api/copy", map[string]string{"source": source, "destination": destination})
	if got.hasFailed {
		h.Fatalf("copy %s to %s: got %s, want success", source, destination, got)
	}
}

func TestAnIDNeverReachesAnotherVersion(t *testing.T) {
	const model = "m:latest"
	for _, way := range []wayIn{throughConnect, atNameOnPort} {
		t.Run(string(way), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startHousehold(t, c)
				h.give(imported, model)
				time.Sleep(replicating)
				h.give(replicated, model)
				time.Sleep(replicating)
				before := h.stores()

				got := h.send(way, "mac", "bob", rmModel, before["pc"][model][:12])
				time.Sleep(settling)
				for node, after := range h.stores() {
					if after[model] != before[node][model] {
						t.Errorf("%s got %.8q, want %.8q", node, after[model], before[node][model])
					}
				}
				if !got.hasFailed {
					t.Errorf("got %s, want a refusal", got)
				}
			})
		})
	}
}

func TestAModelThatIsNamedLikeAnIDCostsNoOriginal(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(imported, "m:latest")
		time.Sleep(replicating)
		version := h.stores()["pc"]["m:latest"]
		id := version[:12]
		h.copyAs("mac", "source", id)
		time.Sleep(replicating)

		// The cluster deletes the name on pc too, whose Ollama also knows the text as an ID.
		h.send(throughConnect, "pc", "alice", rmModel, id)
		time.Sleep(settling)
		if !h.stores().have(version) {
			t.Error("the original is lost, want its manifest and files on pc")
		}
	})
}

func TestANameThatOnlyLooksLikeAnIDCanBeDeleted(t *testing.T) {
	const model = "0123456789abcdef"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.copyAs("pc", "source", model)
		time.Sleep(replicating)

		got := h.send(throughConnect, "pc", "alice", rmModel, model)
		time.Sleep(settling)
		if holders := heldBy(c.Node("pc"), model); got.hasFailed || holders != "" {
			t.Errorf("got %s, and the model on %q, want it deleted", got, holders)
		}
	})
}

func TestAnyOperatorCanReplaceAndDeleteTheClustersModelAtAnyEntryNode(t *testing.T) {
	const model = "m:latest"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.send(atClusterName, "pc", "alice", createIt, model)
		time.Sleep(replicating)

		got := h.send(atClusterName, "mac", "bob", copyToIt, model)
		time.Sleep(settling)
		if now := h.stores(); now["pc"][model] != now["mac"]["source:latest"] {
			t.Errorf("got %s, and %.8q on pc, want the second version there", got, now["pc"][model])
		}

		got = h.send(atClusterName, "mac", "bob", rmModel, model)
		time.Sleep(settling)
		if holders := heldBy(c.Node("pc"), model); holders != "" {
			t.Errorf("got %s, and the model on %q, want it deleted", got, holders)
		}
	})
}

func TestANameWithTheTagLocalCostsNoOriginal(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(imported, "m:latest")
		h.send(throughConnect, "mac", "alice", createIt, "m:local")
		time.Sleep(replicating)
		before := h.stores()

		h.send(throughConnect, "pc", "alice", rmModel, before["mac"]["m:local"][:12])
		h.send(withCLI, "mac", "alice", placeOnMac, "m:local")
		time.Sleep(settling)
		if before["pc"]["m:local"] == "" || !h.stores().have(before["pc"]["m:latest"]) {
			t.Errorf("pc had %v and has %v, want a replica of m:local at first, and m:latest to stay", before["pc"], h.stores()["pc"])
		}
	})
}

func TestTheIDOfAnAddedEnginesModelReachesNoOtherVersion(t *testing.T) {
	const model = "m:latest"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		digest := strings.Repeat("ab", 32)
		added := c.Provider(enginetest.Config{Models: []enginetest.Model{{Name: model, Digest: digest}}})
		h := startHousehold(t, c, clustertest.Only("pc", func(s *clustertest.Setup) {
			s.Config.Engines = []engine.Other{{Name: "second", URL: added.URL}}
		}))
		h.give(pulledHere, model)
		time.Sleep(replicating)
		if _, found := c.Node("pc").View().Lookup(digest[:12]); found != digest {
			t.Fatalf("the ID stands for %q, want the added engine's model", found)
		}

		got := h.send(throughConnect, "pc", "alice", rmModel, digest[:12])
		if !got.hasFailed || h.stores()["pc"][model] == "" {
			t.Errorf("got %s, want a refusal, and the main engine's version to stay", got)
		}
	})
}
