package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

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

func TestAnIDStandsForEachNameOfItsModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(imported, "m:latest")
		time.Sleep(replicating)
		h.copyAs("pc", "m", "one")
		h.copyAs("pc", "m", "two")
		time.Sleep(replicating)
		version := h.stores()["pc"]["m:latest"]

		got := h.send(throughConnect, "mac", "alice", rmModel, version[:12])
		time.Sleep(settling)
		for node, models := range h.stores() {
			for name, digest := range models {
				if isOriginal := node == "pc" && name == "m:latest"; (digest == version) != isOriginal {
					t.Errorf("%s has %s as %.8q, want %.8q only as pc's original. The command said: %s", node, name, digest, version, got)
				}
			}
		}
		if got.hasFailed || !h.stores().have(version) {
			t.Errorf("got %s, want a success that spares the original", got)
		}
	})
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
				if !got.hasFailed || !strings.Contains(got.output, "pc") {
					t.Errorf("got %s, want a refusal that names pc", got)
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

		if got := h.send(throughConnect, "pc", "alice", rmModel, id); !got.hasFailed || !strings.Contains(got.output, "m:latest") {
			t.Errorf("got %s, want a refusal that names both models", got)
		}

		// The mac's Ollama takes this for the name, so the cluster then deletes the replica on pc.
		h.send(onNodesPort, "mac", "alice", rmModel, id)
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

func TestAnUnaddressedRmOfACloudModelAsksTheTable(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(imported, "m:7b-cloud")
		time.Sleep(replicating)

		got := h.send(throughConnect, "pc", "bob", rmModel, "m:7b:cloud")
		if h.stores()["pc"]["m:7b-cloud"] == "" || !strings.Contains(got.output, "is an original") {
			t.Errorf("got %s, want the original to stay", got)
		}
	})
}

func TestACreatorCanReplaceAndDeleteTheirModel(t *testing.T) {
	const model = "m:latest"
	rotate := func(h *household) {
		keys := h.call(onNodesPort, "pc", "bob", "GET", "/api/v1/keys", nil)
		id := gjson.Get(keys.output, `keys.#(user=="alice").id`).Str
		rotated := h.call(onNodesPort, "pc", "bob", "POST", "/api/v1/keys/"+id+"/rotate", struct{}{})
		h.keys["alice"] = gjson.Get(rotated.output, "key.key").Str
	}
	addKey := func(h *household) {
		created := h.call(onNodesPort, "pc", "bob", "POST", "/api/v1/keys", map[string]string{"user": "alice", "role": "admin"})
		h.keys["alice"] = gjson.Get(created.output, "key").Str
	}

	for name, tc := range map[string]struct {
		way       wayIn
		between   func(*household)
		isRefused bool
	}{
		"without a key":                  {way: atNameOnPort, between: func(*household) {}},
		"with a rotated key":             {way: atClusterName, between: rotate},
		"not with another key of theirs": {way: atClusterName, between: addKey, isRefused: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startHousehold(t, c)
				if got := h.send(tc.way, "pc", "alice", createIt, model); got.hasFailed {
					t.Fatalf("the create: got %s, want success", got)
				}

				for _, command := range []modelCommand{copyToIt, rmModel} {
					time.Sleep(replicating)
					before := h.stores()["pc"][model]
					tc.between(h)
					got := h.send(tc.way, "pc", "alice", command, model)
					if stays := h.stores()["pc"][model] == before; stays != tc.isRefused {
						t.Errorf("%s: got %s, and the model stays: %t, want %t", command, got, stays, tc.isRefused)
					}
				}
			})
		})
	}
}

func TestACreatorCanReplaceAndDeleteTheirModelAtAnotherEntryNode(t *testing.T) {
	const model = "m:latest"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.send(atClusterName, "pc", "alice", createIt, model)
		time.Sleep(replicating)

		got := h.send(atClusterName, "mac", "alice", copyToIt, model)
		time.Sleep(settling)
		if now := h.stores(); now["pc"][model] != now["mac"]["source:latest"] {
			t.Errorf("got %s, and %.8q on pc, want the second version there", got, now["pc"][model])
		}

		got = h.send(atClusterName, "mac", "alice", rmModel, model)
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

func TestAnIDSparesANameWithFurtherVariants(t *testing.T) {
	const model = "m:latest"
	for _, entry := range []string{"pc", "mac"} {
		t.Run(entry, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startHousehold(t, c)
				h.give(createdHere, model)
				time.Sleep(replicating)
				c.Node("pc").Engine.AddVariant(model)
				version := h.stores()["pc"][model]

				got := h.send(throughConnect, entry, "alice", rmModel, version[:12])
				time.Sleep(settling)
				if !got.hasFailed || h.stores()["pc"][model] != version {
					t.Errorf("got %s, want a refusal, and the model to stay", got)
				}
			})
		})
	}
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
