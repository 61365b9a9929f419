package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// weights returns the largest blob in the folder of a member's own Ollama, and the digest in its name.
func (m *member) weights(t *testing.T) (file, digest string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(m.dataDir, "models", "blobs", "sha256-*"))
	if err != nil {
		t.Fatal(err)
	}
	var most int64
	for _, f := range files {
		if info, err := os.Stat(f); err == nil && info.Size() > most {
			file, most = f, info.Size()
		}
	}
	return file, strings.TrimPrefix(filepath.Base(file), "sha256-")
}

// flip changes a byte in the middle of a file.
func flip(t *testing.T, file string) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, info.Size()/2); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0xff
	if _, err := f.WriteAt(b, info.Size()/2); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// sumOf returns the SHA-256 of a file, or "" if there is no such file.
func sumOf(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if os.IsNotExist(err) {
		return ""
	}
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// replicaOn returns the replica on one node, as a member knows it.
func replicaOn(t *testing.T, m *member, model, node string) (api.Replica, bool) {
	t.Helper()
	all := replicas(t, m, model)
	i := slices.IndexFunc(all, func(r api.Replica) bool { return r.Node == node })
	if i < 0 {
		return api.Replica{}, false
	}
	return all[i], true
}

func TestADamagedBlobIsFoundAndReplaced(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a, b := realMember(t, "a"), realMember(t, "b")
	for _, m := range []*member{a, b} {
		m.models = `replicas: 1, mirror: "http://127.0.0.1:9", check_rate: 500000000, check_every: 2s`
	}
	form(t, a, b)
	create(t, a.url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	if text, code := run(t, "pull", "m", "--replicas", "2", "--api", a.url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	if code, text := ask(t, "POST", a.url+"/api/copy", `{"source":"m","destination":"twin"}`); code != http.StatusOK {
		t.Fatalf("copy: %d %s", code, text)
	}
	if text, code := run(t, "pull", "twin", "--replicas", "2", "--api", a.url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	say := func(m *member) (node, said string) {
		t.Helper()
		code, header, text := askHeader(t, "POST", m.url+"/api/generate", `{"model":"m","prompt":"Hello","stream":false,"options":{"num_predict":16,"temperature":0}}`)
		var wire struct{ Response string }
		if err := json.Unmarshal([]byte(text), &wire); err != nil || code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		return header.Get("X-Ollamamax-Node"), wire.Response
	}
	eventually(t, "both hold both names", func() bool {
		names, _ := b.folderOf(t)
		return len(names) == 2 && len(heldBy(t, a, "twin")) == 2
	})
	_, want := say(a)
	file, digest := b.weights(t)
	if got := sumOf(t, file); got != digest {
		t.Fatalf("%s has the digest %s to begin with", file, got)
	}
	if r, ok := replicaOn(t, a, "m", "b"); !ok || r.Damaged {
		t.Fatalf("b's replica is %+v to begin with", r)
	}
	flip(t, file)
	began := time.Now()
	eventually(t, "the damage is told", func() bool {
		r, ok := replicaOn(t, a, "m", "b")
		return ok && r.Damaged
	})
	t.Logf("found after %v", time.Since(began).Round(10*time.Millisecond))
	for range 4 {
		node, said := say(b)
		if r, ok := replicaOn(t, a, "m", "b"); said != want || node != "a" && ok && r.Damaged {
			t.Errorf("%s answers %q, not %q", node, said, want)
		}
	}
	eventually(t, "b holds both names, whole", func() bool {
		names, _ := b.folderOf(t)
		one, ok := replicaOn(t, a, "m", "b")
		two, also := replicaOn(t, a, "twin", "b")
		return ok && also && !one.Damaged && !two.Damaged && len(names) == 2 && sumOf(t, file) == digest
	})
	t.Logf("replaced after %v", time.Since(began).Round(10*time.Millisecond))
	// b answers from the new file, with the same text.
	engine := enginePID(t, a.dataDir)
	a.kill()
	t.Cleanup(func() { _ = syscall.Kill(-engine, syscall.SIGKILL) }) // nobody else ends it
	eventually(t, "b answers alone", func() bool {
		code, _ := ask(t, "POST", b.url+"/api/generate", `{"model":"m","prompt":"Hello","stream":false,"options":{"num_predict":1}}`)
		return code == http.StatusOK
	})
	if node, said := say(b); node != "b" || said != want {
		t.Errorf("%s answers %q, not %q", node, said, want)
	}
	if _, err := os.Stat(filepath.Join(b.dataDir, "spool", "away.json")); !os.IsNotExist(err) {
		t.Errorf("names are remembered as away: %v", err)
	}
}

func TestAnEditedOriginalStaysUntilItsMachineIsToldToRepairIt(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const created, edited = "Be brief.", "Be brief, and answer in French."
	a, b := realMember(t, "a"), realMember(t, "b")
	a.models = `mirror: "http://127.0.0.1:9"`
	b.models = `mirror: "http://127.0.0.1:9", check_rate: 500000000, check_every: 2s`
	form(t, a, b)
	create(t, b.url, "base", filepath.Join(engineDir(t), "embed.gguf"))
	code, text := ask(t, "POST", b.url+"/api/create", `{"model":"m","from":"base","system":"`+created+`","stream":false}`)
	if code != http.StatusOK {
		t.Fatalf("create: got %d %s, want 200", code, text)
	}
	eventually(t, "both hold both models", func() bool { return len(heldBy(t, a, "m")) == 2 && len(heldBy(t, a, "base")) == 2 })
	b.expect(t, 0, "are intact", "repair", "m")

	sum := sha256.Sum256([]byte(created))
	promptDigest := hex.EncodeToString(sum[:])
	prompt := filepath.Join(b.dataDir, "models", "blobs", "sha256-"+promptDigest)
	if err := os.WriteFile(prompt, []byte(edited), 0o644); err != nil {
		t.Fatal(err)
	}
	weights, weightsDigest := b.weights(t)
	flip(t, weights)
	patched := sumOf(t, weights)

	eventually(t, "another node's faults name both commands", func() bool {
		text, _ := run(t, "faults", "--api", a.url)
		return strings.Contains(text, "ollamamax repair m") && strings.Contains(text, "ollamamax repair base")
	})
	code, text = ask(t, "POST", b.url+"/api/pull", `{"model":"m","stream":false}`)
	if code != http.StatusOK || !strings.Contains(text, "ollamamax repair m") {
		t.Errorf("pull: got %d %s, want a success that names the repair", code, text)
	}
	b.expect(t, 1, "ollamamax repair m", "repair", "base")
	if got, err := os.ReadFile(prompt); string(got) != edited || sumOf(t, weights) != patched {
		t.Fatalf("got the system prompt %q (%v) and the weights %s, want both as they were edited", got, err, sumOf(t, weights))
	}

	b.expect(t, 0, "restored too: base", "repair", "m")
	if sumOf(t, prompt) != promptDigest || sumOf(t, weights) != weightsDigest {
		t.Errorf("got the files %s and %s, want %s and %s", sumOf(t, prompt), sumOf(t, weights), promptDigest, weightsDigest)
	}
	for _, model := range []string{"m", "base"} {
		eventually(t, model+" is an intact original", func() bool {
			r, isListed := replicaOn(t, a, model, "b")
			return isListed && !r.Damaged && r.AddedByUser
		})
	}
	if code, text := ask(t, "POST", b.url+"/api/show", `{"model":"m"}`); code != http.StatusOK || !strings.Contains(text, created) {
		t.Errorf("show: got %d %s, want the system prompt %q", code, text, created)
	}
}
