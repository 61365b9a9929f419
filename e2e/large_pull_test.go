package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// largeBlobs returns the files of more than 20 MiB in the models folder of memberWithDefaultFolder.
func largeBlobs(t *testing.T, m *member) []string {
	t.Helper()
	folder := filepath.Join(filepath.Dir(m.dataDir), ".ollama", "models", "blobs")
	out, _ := exec.Command("find", folder, "-type", "f", "-size", "+20M").Output() // it fails if a file is deleted meanwhile
	return strings.Fields(string(out))
}

func TestALargePullContinuesAfterTheNodeIsKilled(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const size, connections = 200e6, 3
	registry, a := newCDN(t, size, 10e6), memberWithDefaultFolder(t, "a")
	formWithMirror(t, a, registry)
	model := registry.publish()
	end := running(t, "pull", model, "--api", a.url)
	eventually(t, "Ollama has a part of the blob", func() bool { return len(largeBlobs(t, a)) > 0 })
	if registry.sent.Load() == size {
		t.Error("Ollama gets the blob only after the download")
	}
	a.kill()
	<-end
	a.start(t)
	a.up(t)
	secondsToPull(t, a.url, model)
	const inFlight = connections * 3 * blob.PieceSize // an unfinished piece, and the socket's buffers
	if sent := registry.sent.Load(); sent > size+inFlight {
		t.Errorf("the registry sent %d bytes", sent)
	}
	if files := largeBlobs(t, a); len(files) != 1 {
		t.Errorf("Ollama's folder has %q", files)
	}
}

func TestAWrongLargeBlobIsAnErrorAndLeavesNothingInOllamasFolder(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	registry, a := newCDN(t, 100e6, 0), memberWithDefaultFolder(t, "a")
	formWithMirror(t, a, registry)
	model := registry.publish()
	registry.mu.Lock()
	registry.weights[50e6]++
	registry.mu.Unlock()
	if text, code := run(t, "pull", model, "--replicas", "1", "--api", a.url); code == 0 || !strings.Contains(text, "does not match") {
		t.Errorf("pull: %d %s", code, text)
	}
	failed := time.Now()
	eventually(t, "Ollama has kept nothing", func() bool { return len(largeBlobs(t, a)) == 0 })
	checkFigure(t, "deleting the wrong blob", time.Since(failed), 10*time.Second)
}

// Ollama's folder is on another disk, so Ollama pulls the model by itself then.
func TestADiskThatFillsUpDuringALargeDownloadIsReported(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	needsRoot(t)
	registry, a := newCDN(t, 200e6, 10e6), realMember(t, "a")
	a.disk = "500m"
	a.models = fmt.Sprintf("}\nengine: {models_dir: %s", strconv.Quote(filepath.Join(t.TempDir(), "models")))
	formWithMirror(t, a, registry)
	end := running(t, "pull", registry.publish(), "--replicas", "1", "--api", a.url)
	eventually(t, "a part has come", func() bool { return registry.sent.Load() > 20e6 })
	fill := `cat /dev/zero > "$1" 2>/dev/null || true`
	cmd := exec.Command("nsenter", "-t", strconv.Itoa(a.Process.Pid), "-m", "sh", "-c", fill, "sh", filepath.Join(a.dataDir, "filler"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if e := <-end; e.code != 0 || !strings.Contains(e.text, "the disk is full: free up some space") {
		t.Errorf("pull: %d %s", e.code, e.text)
	}
}
