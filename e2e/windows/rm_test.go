//go:build linux

package windows

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

const deletionsInARow = 20

func TestOllamaRmSucceedsDuringAReplication(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	r := newRemoval(t, pc, "check_rate: 0", "--join", nas.token(t))
	nas.awaitReady(t, pcName)

	// The link is so slow that a copy takes a few seconds.
	pc.configure(t, "tc qdisc add dev eth0 root tbf rate 30mbit burst 64k latency 50ms")
	r.repeat(t, func(t *testing.T, model, weights string) {
		nas.awaitReplicas(t, model, pcName)
		nas.ollamamax(t, "place", model, "--replicas", "2").succeeded(t)
		r.freezeWhile(t, "sending the weights", func(files []string) bool {
			return slices.Contains(files, weights) && hasCopyOpen(openFiles(nas.node), weights)
		})
	})
}

func TestOllamaRmSucceedsDuringAVerification(t *testing.T) {
	r := newRemoval(t, newPC(t), "check_rate: 1000000000, check_every: 1s")
	r.repeat(t, func(t *testing.T, model, weights string) {
		// Once the node lists the model, it has read its header, and only verifies it.
		r.pc.awaitReplicas(t, model, pcName)
		r.freezeWhile(t, "verifying the weights", func(files []string) bool { return slices.Contains(files, weights) })
	})
}

// To replace a corrupted system prompt, the node first copies the model's other blobs.
func TestOllamaRmSucceedsDuringARepair(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	r := newRemoval(t, pc, "check_rate: 1000000000, check_every: 1s", "--join", nas.token(t))
	nas.awaitReady(t, pcName)

	r.repeat(t, func(t *testing.T, model, weights string) {
		nas.awaitReplicas(t, model, pcName)
		nas.ollamamax(t, "place", model, "--replicas", "2").succeeded(t)
		pc.awaitReplicas(t, model, pcName, "nas")

		pc.write(t, blobPath([]byte(model)), strings.ToUpper(model))
		pc.background(t, downloaded, "repair", model)
		r.freezeWhile(t, "copying the weights", func(files []string) bool { return slices.Contains(files, weights) && hasCopyOpen(files, weights) })
	})
}

// removal deletes models straight in a PC's Ollama, while the node beside it has their weights open.
type removal struct {
	pc   *windowsPC
	node *program
}

func newRemoval(t *testing.T, pc *windowsPC, modelsSettings string, args ...string) removal {
	t.Helper()
	pc.startOllama(t)
	pc.write(t, downloads+`\config.yaml`, "models: {"+modelsSettings+"}")
	r := removal{pc, pc.serve(t, append([]string{"--config", "config.yaml"}, args...)...)}
	pc.awaitReady(t, pcName)
	return r
}

// repeat creates and deletes one model after another. The function freeze must stop the node while it has the file weights open.
func (r removal) repeat(t *testing.T, freeze func(t *testing.T, model, weights string)) {
	gguf := toyModel(t, tinymodel.Spec{Name: "noise", Layers: 4, Width: 256})
	content := readFile(t, gguf)

	for round := 1; round <= deletionsInARow; round++ {
		model := fmt.Sprint("model-", round)
		content[len(content)-4] = byte(round)
		writeFile(t, gguf, content)
		r.pc.create(t, ollamaURL, model, gguf, "SYSTEM "+model)
		weights := r.pc.path(blobPath(content))

		// Ollama fails a deletion during any client's list, so one that the node has just asked for must end first.
		freeze(t, model, weights)
		if !r.pc.lists(ollamaURL, model) {
			t.Fatalf("Ollama does not list %s", model)
		}

		deleted := r.pc.ollama(t, ollamaURL, "rm", model)
		check(t, r.node.cmd.Process.Signal(syscall.SIGCONT))
		deleted.succeeded(t, "deleted")

		eventually(t, "the PC's disk no longer has the weights of "+model, func() bool { return len(r.copiesOf(weights)) == 0 })
		if r.pc.lists(ollamaURL, model) {
			t.Fatalf("Ollama lists %s again", model)
		}
	}

	// Nothing may have come back meanwhile.
	if tags := r.pc.get(ollamaURL + "/api/tags").body; strings.Contains(tags, "model-") {
		t.Errorf("Ollama lists %s, want no model", tags)
	}
}

// freezeWhile stops the node's process at a moment at which its open files meet a condition. Some are open only for a millisecond.
func (r removal) freezeWhile(t *testing.T, doing string, holds func(files []string) bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if !holds(openFiles(r.node)) {
			continue
		}

		check(t, r.node.cmd.Process.Signal(syscall.SIGSTOP))
		for !isStopped(r.node) {
			time.Sleep(time.Millisecond)
		}

		// Wine's server keeps a file open exactly as long as a Windows program has a handle for it.
		if holds(openFiles(r.node)) && holds(openFiles(r.pc.server)) {
			return
		}
		check(t, r.node.cmd.Process.Signal(syscall.SIGCONT))
	}
	t.Fatalf("the node was not seen %s in %v", doing, patience)
}

// copiesOf returns the files with a blob's digest in their names that take space on the PC, including deleted ones that are still open.
func (r removal) copiesOf(blob string) []string {
	files := openFiles(r.pc.server)
	_ = filepath.WalkDir(r.pc.path(profile), func(path string, _ fs.DirEntry, _ error) error {
		files = append(files, path)
		return nil
	})
	return slices.DeleteFunc(files, func(file string) bool { return !strings.Contains(file, digestIn(blob)) })
}

func digestIn(blob string) string { return strings.TrimPrefix(filepath.Base(blob), "sha256-") }

// hasCopyOpen reports whether one of the files is a copy of a blob in a node's data directory.
func hasCopyOpen(files []string, blob string) bool {
	return slices.ContainsFunc(files, func(file string) bool {
		return strings.Contains(file, "/.ollamamax/") && strings.Contains(file, digestIn(blob))
	})
}

// openFiles returns the paths of the files that a program has open.
func openFiles(p *program) (files []string) {
	folder := fmt.Sprintf("/proc/%d/fd/", p.cmd.Process.Pid)
	entries, _ := os.ReadDir(folder)
	for _, entry := range entries {
		file, _ := os.Readlink(folder + entry.Name())
		files = append(files, strings.TrimPrefix(file, os.Getenv("OLLAMAMAX_WINE_ROOT")))
	}
	return files
}

// isStopped reports whether no thread of a program runs or sleeps any more.
func isStopped(p *program) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.cmd.Process.Pid))
	return !slices.ContainsFunc(threads, func(thread string) bool {
		text, _ := os.ReadFile(thread)
		return strings.Contains(string(text), ") R ") || strings.Contains(string(text), ") S ")
	})
}
