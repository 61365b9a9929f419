package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestConnectIsAnOllamaThatOutlivesItsEntryNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newExposedCluster(t, "one", "two")
	model := newPausingModel()
	slots := len(model.paths)
	c.startScriptedOllamas(slots, 2048, func(string) http.HandlerFunc { return model.ServeHTTP })
	c.form(fmt.Sprintf("engine: {slots: %d}\n", slots) + unfrozen)
	const registry = "10.11.43.1:5000"
	const remote = registry + "/library/far:v1"
	c.serveOn("one", registry, remoteRegistry(t))

	c.pullBesideALocalOllama(t, remote)
	c.startConnect(c.newKey("user"), connectURL)
	c.useOllamaAsAUser(t, remote)
	c.killEntryNodeDuringStreams(t, model)
}

// pullBesideALocalOllama pulls a model with an operator's key, while an Ollama on the laptop has port 11434.
func (c *exposedCluster) pullBesideALocalOllama(t *testing.T, remote string) {
	local := c.startOn("laptop", newest(t), "serve")
	defer local.stop(t)
	eventually(t, "the local Ollama listens", func() bool { return strings.Contains(local.output.String(), "Listening on") })
	connect := c.startConnect(c.newKey("operator"), secondConnectURL)
	defer connect.stop(t)
	eventually(t, "connect names both ports", func() bool {
		said := connect.output.String()
		return strings.Contains(said, "11434") && strings.Contains(said, "11435")
	})
	if _, err := c.runOn("laptop", "OLLAMA_HOST="+secondConnectURL, newest(t), "pull", "--insecure", remote); err != nil {
		t.Error(err)
	}
}

// useOllamaAsAUser runs the ollama command without any configuration.
func (c *exposedCluster) useOllamaAsAUser(t *testing.T, remote string) {
	ollama := func(arguments string) string {
		output, err := c.runOn("laptop", append([]string{newest(t)}, strings.Fields(arguments)...)...)
		if err != nil {
			t.Fatal(err)
		}
		return output
	}
	_, version := ask(t, "GET", c.nodes[0].engine+"/api/version", "")
	for _, command := range []struct{ arguments, want string }{
		{"--version", "ollama version is " + gjson.Get(version, "version").Str},
		{"list", remote},
		{"show m", "architecture"},
		{"run m --think=false accident-0", "w0a w1a w2a w3a w4a w5a w6a w7a w8a"},
	} {
		if got := ollama(command.arguments); !strings.Contains(got, command.want) {
			t.Errorf("ollama %s does not print %q:\n%s", command.arguments, command.want, got)
		}
	}
	eventually(t, "ps lists the model", func() bool { return strings.Contains(ollama("ps"), "m:latest") })
	ollama("stop m")
	eventually(t, "ps is empty after stop", func() bool { return !strings.Contains(ollama("ps"), "m:latest") })
	_, err := c.runOn("laptop", newest(t), "pull", "--insecure", remote)
	if err == nil || !strings.Contains(err.Error(), "operator") {
		t.Errorf("a user's pull should be refused with the role that it needs: %v", err)
	}
}

// killEntryNodeDuringStreams kills the entry node while every accident is under way on every chat route.
func (c *exposedCluster) killEntryNodeDuringStreams(t *testing.T, model *pausingModel) {
	entry, _ := c.entryNode(connectURL)
	if entry == nil {
		t.Fatal("connect has no entry node")
	}
	model.pauses.Store(true)
	all, paths := model.pausing.accidents, model.paths
	streams := make([]lockedBuffer, len(all))
	var asking sync.WaitGroup
	killAndWait := sync.OnceFunc(func() {
		model.pauses.Store(false)
		entry.kill()
		asking.Wait()
	})
	defer killAndWait()
	for i, a := range all {
		asking.Go(func() {
			resp, err := c.laptop.Post(connectURL+paths[i], "application/json", strings.NewReader(a.request(paths[i], i)))
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if _, err := io.Copy(&streams[i], resp.Body); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("%s on %s: %d %v %s", a.name, paths[i], resp.StatusCode, err, &streams[i])
			}
		})
	}
	for i, a := range all {
		eventually(t, a.name+" on "+paths[i]+" is at its accident", func() bool {
			return model.hasPaused(i) && (a.seen == "" || strings.Contains(streams[i].String(), a.seen+"b"))
		})
	}
	killAndWait()
	for i, a := range all {
		if diff := cmp.Diff(model.pausing.family.desired(a), tidy(readTurn(streams[i].String()))); diff != "" {
			t.Errorf("%s on %s (-want +got):\n%s", a.name, paths[i], diff)
		}
	}
}

// pausingModel is a qwen3.5 that writes words such as w0a. While pauses is set, it writes w0b instead, and stops at each accident.
type pausingModel struct {
	pauses             atomic.Bool
	pausing, finishing *scriptedMachine
	paths              []string // the route of each accident
}

func newPausingModel() *pausingModel {
	model := new(pausingModel)
	var all []accident
	for _, a := range accidents {
		for _, path := range chatRoutes {
			if !a.schema && families[0].writes(a) && !families[0].mayLose(a) {
				all, model.paths = append(all, a), append(model.paths, path)
			}
		}
	}
	writer := func(letter string, pauses bool) *scriptedMachine {
		return &scriptedMachine{
			member: &member{name: letter}, family: families[0], accidents: all, dies: pauses,
			stopped: map[int]bool{}, prompts: map[int]string{},
		}
	}
	model.pausing, model.finishing = writer("b", true), writer("a", false)
	return model
}

func (m *pausingModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if m.pauses.Load() {
		m.pausing.ServeHTTP(w, r)
	} else {
		m.finishing.ServeHTTP(w, r)
	}
}

func (m *pausingModel) hasPaused(accident int) bool {
	m.pausing.mu.Lock()
	defer m.pausing.mu.Unlock()
	return m.pausing.stopped[accident]
}
