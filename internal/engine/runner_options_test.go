package engine

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

func TestEachRunnersOptionsAreReadWithFewScans(t *testing.T) {
	file := func(name string) string { return "/my models/sha256-" + strings.Repeat(name, 64) }
	status := &Status{shown: map[string]showDetails{}}
	for _, name := range []string{"a", "b", "c"} {
		status.shown[name] = parseShowResponse([]byte(`{"modelfile":"FROM ` + file(name) + `\r\nFROM ` + file("f") + `"}`))
		status.Models = append(status.Models, cluster.Model{Name: name, Digest: name, Blob: status.shown[name].blob})
	}

	var options runnerOptions
	var running runner.Commands
	start := func(name, number string) {
		running = append(running, []string{"llama-server", "--model", file(name), "-np", number})
	}
	list := func(name string) {
		status.Loaded = append(status.Loaded, cluster.Loaded{Name: name, Digest: name, Blob: status.shown[name].blob})
	}
	checkThrice := func(when string, wantScans int, want [3]int) {
		t.Helper()
		scans := 0
		for range 3 {
			options.check(status, func() runner.Commands { scans++; return running })
		}
		models := options.addTo(status)
		if got := [3]int{models[0].LastLoad.Slots, models[1].LastLoad.Slots, models[2].LastLoad.Slots}; got != want || scans != wantScans {
			t.Errorf("%s: got the slots %v after %d scans, want %v after %d", when, got, scans, want, wantScans)
		}
	}

	options.beginWait("a:latest")
	options.endWait("a:latest")
	checkThrice("idle", 0, [3]int{})
	options.beginWait("a:latest")
	checkThrice("before the runner starts", 3, [3]int{})
	start("a", "4")
	checkThrice("during the load", 1, [3]int{4, 0, 0})
	options.endWait("a:latest")

	list("a")
	start("b", "1")
	list("b")
	checkThrice("beside a model with one slot", 1, [3]int{4, 1, 0})
	options.beginWait("c:latest")
	list("c")
	checkThrice("with a hidden runner", 1, [3]int{4, 1, 0})

	running = nil
	status.Loaded = nil
	checkThrice("after unloading", 0, [3]int{4, 1, 0})
	options.endWait("c:latest")
	list("mlx")
	checkThrice("with a model that has no single file", 0, [3]int{4, 1, 0})

	status.Engine.Restarts++
	checkThrice("after a restart", 0, [3]int{})
	start("a", "1")
	options.beginWait("a:latest")
	checkThrice("with only another Ollama's runner", 1, [3]int{1, 0, 0})
	start("a", "2")
	list("a")
	checkThrice("with two Ollamas that differ", 1, [3]int{})
}

func TestARunnersWindowComesFromTheListOfLoadedModels(t *testing.T) {
	options := runnerOptions{byBlob: map[string]runner.Options{"a": {Slots: 4, SharedCache: true, Batch: 1024}}}
	status := &Status{Models: []cluster.Model{{Blob: "a"}}, Loaded: []cluster.Loaded{{Blob: "a", ContextLength: 22016}}}

	want := cluster.LoadOptions{Tokens: 22016, Slots: 4, SharedCache: true, Batch: 1024}
	if got := options.addTo(status)[0].LastLoad; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
