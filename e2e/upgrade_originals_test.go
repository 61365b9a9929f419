package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// A PC is upgraded, while the server stays the leader with its old release. Then every model of the PC is deleted through the server.
// The deletions are repeated after the server has been upgraded too.
func TestAnUpgradedNodeLosesNoOriginalToAnOlderLeader(t *testing.T) {
	t.Parallel()
	atOnce(t, map[string]func(*testing.T){
		"0.6.0": func(t *testing.T) { keepsOriginals(t, "a970472") },
		"0.7.0": func(t *testing.T) { keepsOriginals(t, "3b2fc5e") },
		"0.8.0": func(t *testing.T) { keepsOriginals(t, "453534b") },
		"0.9.0": func(t *testing.T) { keepsOriginals(t, "1d6b3a3") },
	})
}

func keepsOriginals(t *testing.T, release string) {
	h := newMixedHome(t, release, "untouched", "placed", "updated-before", "updated-by-server", "updated-by-pc")
	h.createBoth("before")
	h.update(h.pc, "updated-before")
	for _, name := range withBothTags("placed") {
		h.command(h.server, "place", name, "--replicas", "2")
	}

	h.pc.stop(t)
	h.pc.executable = ""
	h.startPC()
	h.createBoth("after")
	h.update(h.server, "updated-by-server")
	h.update(h.pc, "updated-by-pc")
	originals := h.ollama.tags(t)

	h.deleteAll(originals, "ordinary")
	h.wantKept(originals, "under the older leader")

	h.server.stop(t)
	h.server.executable = ""
	h.server.start(t)
	testCluster{h.server, h.pc}.settled(t)
	h.deleteAll(originals, "later")
	h.wantKept(originals, "after the server's upgrade")
}

// The PC's originals come about under this version. Then the PC goes back to the server's release, and they are deleted through the server.
func TestANodeThatGoesBackToAnEarlierReleaseKeepsItsOriginals(t *testing.T) {
	t.Parallel()
	atOnce(t, map[string]func(*testing.T){
		"0.6.0": func(t *testing.T) { keepsOriginalsInDowngrade(t, "a970472") },
		"0.7.0": func(t *testing.T) { keepsOriginalsInDowngrade(t, "3b2fc5e") },
	})
}

func keepsOriginalsInDowngrade(t *testing.T, release string) {
	h := newMixedHome(t, release, "updated")
	h.pc.stop(t)
	h.pc.executable = ""
	h.startPC()
	h.createBoth("after")
	h.update(h.pc, "updated")
	originals := h.ollama.tags(t)

	h.pc.stop(t)
	h.pc.executable = h.server.executable
	h.startPC()
	h.deleteAll(originals, "ordinary")
	h.wantKept(originals, "after the downgrade")
}

// deleteAll deletes the originals through the server, half of them while the PC is off. It also pulls and deletes an ordinary model,
// whose replicas show when the deletions have reached the PC.
func (h *mixedHome) deleteAll(originals map[string]string, ordinary string) {
	for _, name := range withBothTags(ordinary) {
		h.write(h.registry, name)
		h.command(h.server, "pull", name, "--replicas", "2")
	}

	h.deleteThroughServer(originals, ordinary, ":on")
	h.pc.stop(h.t)
	h.deleteThroughServer(originals, ordinary, ":off")
	h.startPC()
	eventually(h.t, "the ordinary replicas leave the PC", func() bool {
		held := h.ollama.tags(h.t)
		return held[ordinary+":on"] == "" && held[ordinary+":off"] == ""
	})

	// The leader begins all removals together, but they need not end together.
	time.Sleep(3 * time.Second)
}

// wantKept checks that the PC's Ollama has each original with its digest, and that the PC's node lists it.
func (h *mixedHome) wantKept(originals map[string]string, when string) {
	h.t.Helper()
	held := h.ollama.tags(h.t)
	_, listed := ask(h.t, "GET", h.pc.url+"/api/tags", "")
	for name, want := range originals {
		if held[name] != want {
			h.t.Errorf("%s, %s: the PC's Ollama has %.12q, want %.12q", name, when, held[name], want)
		} else if !strings.Contains(listed, `"`+name+`"`) {
			h.t.Errorf("%s, %s: the PC's node hides it, want it listed", name, when)
		}
	}
}

// withBothTags returns the name of a model that is deleted while the PC is on, and of one that is deleted while it is off.
func withBothTags(model string) []string { return []string{model + ":on", model + ":off"} }

// mixedHome is a cluster of two nodes with real Ollamas, which begin with an earlier release.
type mixedHome struct {
	t          *testing.T
	server, pc *member
	ollama     *beside // the PC's
	registry   string  // the mock registry's folder
	written    uint64  // models so far, so that each gets its own weights
}

// newMixedHome starts the cluster. The PC's Ollama has the existing models before its node first starts.
func newMixedHome(t *testing.T, release string, existing ...string) *mixedHome {
	h := &mixedHome{t: t, ollama: startBeside(t, nil), registry: t.TempDir()}
	for _, model := range existing {
		for _, name := range withBothTags(model) {
			h.write(h.ollama.models, name)
		}
	}
	if got := h.ollama.tags(t); len(got) != 2*len(existing) {
		t.Fatalf("the PC's Ollama lists %v, want both tags of %v", got, existing)
	}
	registry := httptest.NewServer(registrytest.New(h.registry))
	t.Cleanup(registry.Close)

	h.server = realMember(t, "server")
	h.pc = &member{name: "pc", dataDir: filepath.Join(t.TempDir(), "pc"), args: []string{"--engine-url", h.ollama.url}}
	for _, m := range []*member{h.server, h.pc} {
		m.executable = releaseProgram(t, release)
		m.models = fmt.Sprintf("mirror: %q", registry.URL)
	}
	form(t, h.server, h.pc)
	return h
}

func (h *mixedHome) startPC() {
	h.pc.start(h.t)
	both := testCluster{h.server, h.pc}
	both.settled(h.t)
	if leader, _ := both.leader(h.t); leader != h.server {
		h.t.Fatalf("got the leader %s, want the server", leader.name)
	}
}

func (h *mixedHome) write(folder, name string) (digest string) {
	h.written++
	digest, err := enginetest.WriteModel(folder, name, 4<<10, h.written)
	if err != nil {
		h.t.Fatal(err)
	}
	return digest
}

func (h *mixedHome) command(entry *member, args ...string) {
	h.t.Helper()
	if text, code := run(h.t, append(args, "--api", entry.url)...); code != 0 {
		h.t.Fatalf("%v on %s: got status %d, want 0: %s", args, entry.name, code, text)
	}
}

// createBoth imports a model through the PC's node, creates another one from it, and waits for their replicas.
func (h *mixedHome) createBoth(when string) {
	for _, name := range withBothTags(when) {
		create(h.t, h.pc.url, "imported-"+name, filepath.Join(engineDir(h.t), "embed.gguf"))
		body := fmt.Sprintf(`{"model":"created-%s","from":"imported-%[1]s","system":%[1]q,"stream":false}`, name)
		if status, text := ask(h.t, "POST", h.pc.url+"/api/create", body); status != http.StatusOK {
			h.t.Fatalf("create %s: got %d %s, want 200", name, status, text)
		}
		eventually(h.t, "the server has the replicas", func() bool {
			return len(heldBy(h.t, h.server, "imported-"+name)) == 2 && len(heldBy(h.t, h.server, "created-"+name)) == 2
		})
	}
}

// update publishes a new version of one of the PC's models, and installs it with `ollamamax update`.
func (h *mixedHome) update(entry *member, model string) {
	for _, name := range withBothTags(model) {
		want := h.write(h.registry, name)
		h.command(entry, "update", name, "--yes")
		if got := h.ollama.tags(h.t)[name]; got != want {
			h.t.Fatalf("%s: got %.12q after the update, want %.12q", name, got, want)
		}
	}
}

// deleteThroughServer sends the request of `ollama rm` for each model with the tag. The server may refuse it.
func (h *mixedHome) deleteThroughServer(originals map[string]string, ordinary, tag string) {
	remove := func(name string) {
		status, text := ask(h.t, "DELETE", h.server.url+"/api/delete", fmt.Sprintf(`{"model":%q}`, name))
		h.t.Logf("rm %s: %d %s", name, status, text)
	}
	for name := range originals {
		if strings.HasSuffix(name, tag) {
			remove(name)
		}
	}
	remove(ordinary + tag)
}
