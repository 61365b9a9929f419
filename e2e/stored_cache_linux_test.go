package e2e

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
	membership "github.com/ollamamax/ollamamax/internal/member"
)

// cacheFacts is the file cache.json of a release. It describes the KV cache file in cache.tar.gz.
type cacheFacts struct {
	Engine string `json:"engine"` // see engineBuild
}

// TestTheKVCacheOfAReleaseIsRestored continues a conversation from the file that a release saved.
func TestTheKVCacheOfAReleaseIsRestored(t *testing.T) {
	testenv.Tier(t, "releases", "ci")
	t.Parallel()
	eachRelease(t, func(t *testing.T, folder string) {
		text, err := os.ReadFile(filepath.Join(folder, "cache.json"))
		if errors.Is(err, fs.ErrNotExist) {
			return // the release had no persistent KV cache
		}
		var then cacheFacts
		if err := errors.Join(err, json.Unmarshal(text, &then)); err != nil {
			t.Fatal(err)
		}
		m := startCacheNode(t, filepath.Join(folder, "cache.tar.gz"))
		awaitSaved(t, m, m, 1)
		got := storedChat(t).ask(m, "")
		if now := engineBuild(t, m); now != then.Engine {
			t.Skipf("the file is listed, but only %s can restore it, and this is %s", then.Engine, now)
		}
		if !got.wasRestored() {
			t.Errorf("the prompt was processed again: %+v", got)
		}
	})
}

// TestRecordTheKVCache keeps a KV cache file of the program under test, with the node and the cluster that it belongs to.
func TestRecordTheKVCache(t *testing.T) {
	testenv.Tier(t, "e2e")
	release := toRecord(t)
	m := startCacheNode(t, "")
	first := storedChat(t).ask(m, "")
	awaitSaved(t, m, m, first.tokens)
	facts, err := json.MarshalIndent(cacheFacts{Engine: engineBuild(t, m)}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	m.stop(t)
	archive := outputOf(t, "tar", "-C", m.dataDir, "--numeric-owner", "-cz", membership.IdentityFile, "membership.json", "raft", "prompts")
	writeRecord(t, release, "cache.tar.gz", archive)
	writeRecord(t, release, "cache.json", string(facts)+"\n")
}

// storedChat returns the conversation whose KV cache is recorded. It must never change.
func storedChat(t *testing.T) *longChat { return newLongChat(t, 1, 3900) }

// startCacheNode starts a node with a real Ollama and the model m. Its data directory begins with the files of an
// archive, unless that is "".
func startCacheNode(t *testing.T, archive string) *member {
	t.Helper()
	m := saver(t, "desk", "prompt_cache: {age: 50y, standby: true}\n") // with standby, a quick prefill is saved too
	if err := os.Mkdir(m.dataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if archive != "" {
		outputOf(t, "tar", "-C", m.dataDir, "--no-same-owner", "-xzf", archive)
		// A restore counts only if it beats the prefill speed in the file's metadata, which is that of the machine that recorded it.
		// This test is about the format, so the metadata gets the speed of a slow machine.
		outputOf(t, "sh", "-c", `sed -i 's/"reading": *[^,}]*/"reading":0.05/' "$0"/prompts/omx-*.json`, m.dataDir)
	}
	form(t, m)
	weights := filepath.Join(t.TempDir(), "narrow.gguf") // a token takes only 512 bytes of the file
	if err := tinymodel.Write(weights, tinymodel.Spec{Name: "noise", Layers: 2, Width: 64}); err != nil {
		t.Fatal(err)
	}
	create(t, m.url, "m", weights)
	eventually(t, "the node lists the model", func() bool { return len(nodeOf(t, m, m.name).Models) > 0 })
	return m
}

var versionLine = regexp.MustCompile(`(?m)^version: (.*)$`)

// engineBuild returns the versions of Ollama and llama.cpp. A KV cache file is bound to both.
func engineBuild(t *testing.T, m *member) string {
	t.Helper()
	text := outputOf(t, filepath.Join(engineDir(t), "lib/ollama/llama-server"), "--version")
	version := versionLine.FindStringSubmatch(text)
	if version == nil {
		t.Fatalf("llama-server names no version: %s", text)
	}
	return "Ollama " + nodeOf(t, m, m.name).Engine.Version + " with llama.cpp " + version[1]
}
