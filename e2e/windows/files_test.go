//go:build linux

package windows

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestASupervisedOllamaAndItsRunnerLeaveNothingBehind(t *testing.T) {
	pc := newPC(t)
	pc.serve(t, "--engine-command", ollamaExe)
	eventually(t, "the node has started Ollama", func() bool { return pc.get(nodeURL+"/readyz").status == http.StatusOK })
	pc.create(t, nodeURL, "story", enginePart("sentence.gguf"))

	startRunner := func() process {
		eventually(t, "the model responds", func() bool { return pc.generate(nodeURL, "story").status == http.StatusOK })
		runners := pc.processes(t, "llama-server.exe")
		if len(runners) != 1 {
			t.Fatalf("got the runners %+v, want one", runners)
		}
		return runners[0]
	}

	runner := startRunner()
	pc.kill(t, process{ID: runner.Parent})
	eventually(t, "the runner has ended with its Ollama", func() bool { return !slices.Contains(pc.processes(t, "llama-server.exe"), runner) })

	startRunner()
	pc.kill(t, pc.processes(t, "ollamamax.exe")[0])
	eventually(t, "Ollama and its runner have ended with the node", func() bool {
		return len(pc.processes(t, "ollama.exe"))+len(pc.processes(t, "llama-server.exe")) == 0
	})
}

func TestANodeStartsWhileABackupReadsItsFiles(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	node := pc.serve(t)
	pc.kill(t, pc.processes(t, "ollamamax.exe")[0])
	node.wait(t)
	release := pc.hold(t, profile+`\.ollamamax\boot`)
	defer release()

	node = pc.background(t, downloaded, "serve")
	eventually(t, "the node has started or failed", func() bool { return node.hasEnded() || pc.get(nodeURL+"/healthz").status == http.StatusOK })
	if node.hasEnded() {
		t.Errorf("the node has ended, want it running:\n%s", node.output())
	}
}

// After each change, the node asks Ollama for its lists of models, which opens the folders that the next change removes.
func TestTheNodesOwnListsFailNoChangeOfAModel(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	node := pc.serve(t)
	pc.awaitReady(t, pcName)
	pc.create(t, nodeURL, "story", enginePart("sentence.gguf"))

	var clients sync.WaitGroup
	for client := range 4 {
		clients.Go(func() {
			for i := range 6 {
				name := fmt.Sprintf("user%d/copy%d", client, i)
				copied := pc.post(nodeURL+"/api/copy", fmt.Sprintf(`{"source":"story","destination":%q}`, name))
				deleted := pc.request(http.MethodDelete, nodeURL+"/api/delete", fmt.Sprintf(`{"model":%q}`, name))
				if copied.status != http.StatusOK || deleted.status != http.StatusOK {
					t.Errorf("%s: got %+v and %+v, want it copied and deleted", name, copied, deleted)
				}

				created := pc.post(nodeURL+"/api/create", fmt.Sprintf(`{"from":"story","model":"user%d/made","system":"%d"}`, client, i))
				if !strings.Contains(created.body, `"success"`) {
					t.Errorf("got %+v, want a new model", created)
				}
			}
		})
	}
	clients.Wait()

	if log := node.output(); strings.Contains(log, "status 500") {
		t.Errorf("got a failed probe of Ollama, want none:\n%s", log)
	}
}

// This deletion goes straight to Ollama, so the node cannot see it coming. It comes at the worst moment, while a list is running if there is
// one. A create, a copy and a pull remove the same folder, and fail in the same way.
func TestTheNodesTimersFailNoCommandOfOllamas(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	pc.create(t, ollamaURL, "story", enginePart("sentence.gguf"))
	pc.create(t, ollamaURL, "old", enginePart("sentence.gguf"))
	check(t, os.Remove(pc.path(manifestsPin)))

	const slowAddress = "127.0.0.1:11500"
	pc.copyIn(t, testPrograms+`\slowlist.exe`, built("slowlist.exe"))
	proxy := pc.background(t, testPrograms+`\slowlist.exe`, slowAddress, ollamaURL, ollamaModels+`\manifests`)
	pc.await(t, "http://"+slowAddress+"/api/version")
	pc.serve(t, "--engine-url", "http://"+slowAddress)
	pc.awaitReplicas(t, "story", pcName)

	// A node that is in use runs its timers at their full pace. The slowest has an interval of 30 s.
	const slowestTimer = 33 * time.Second
	reads := func() int {
		return strings.Count(proxy.output(), "/api/tags") + strings.Count(proxy.output(), "/api/show")
	}
	hasReadWithin := func(d time.Duration) bool {
		before := reads()
		for end := time.Now().Add(d); time.Now().Before(end) && reads() == before; time.Sleep(100 * time.Millisecond) {
			pc.get(nodeURL + "/api/ps")
		}
		return reads() > before
	}

	// A node reads the manifests a few times after its start. The wait ends when it has stopped, or in the middle of a read.
	isReading := true
	for try := 0; isReading && try < 15; try++ {
		isReading = hasReadWithin(slowestTimer)
	}
	if isReading {
		t.Error("the node keeps reading the manifests, want it to wait for a change")
	}
	if got := pc.request(http.MethodDelete, ollamaURL+"/api/delete", `{"model":"old"}`); got.status != http.StatusOK {
		t.Fatalf("got %+v, want the model deleted", got)
	}
	eventually(t, "the node has seen the deletion", func() bool { return pc.lists(nodeURL, "story") && !pc.lists(nodeURL, "old") })
}
