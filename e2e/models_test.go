package e2e

import (
	"encoding/json"
	"errors"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// large writes a model of about 210 MB.
func large(t *testing.T) string {
	t.Helper()
	return testModel(t, "-model", "noise", "-layers", "5", "-width", "1024")
}

// folderOf returns the names and blobs in the model folder of a member's own Ollama.
func (m *member) folderOf(t *testing.T) (names, blobs []string) {
	t.Helper()
	return (&beside{models: filepath.Join(m.dataDir, "models")}).files(t)
}

// heldBy returns the living nodes that hold a model, as one of them knows them, with the digests.
func heldBy(t *testing.T, m *member, model string) map[string]string {
	t.Helper()
	held := map[string]string{}
	for _, r := range replicas(t, m, model) {
		if r.Condition != cluster.Dead {
			held[r.Node] = r.Digest
		}
	}
	return held
}

func TestAModelOfOneNodeReachesThreeRealOllamas(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	c := form(t, realMember(t, "a"), realMember(t, "b"), realMember(t, "c"))
	file := large(t)
	create(t, c[0].url, "Team/Big.Model:v1", file)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	text, code := run(t, "pull", "team/big.model:V1", "--replicas", "3", "--api", c[1].url)
	if code != 0 || !strings.Contains(text, "pulled") {
		t.Fatalf("pull: %d %s", code, text)
	}
	t.Logf("two more Ollamas have 210 MB after %v", time.Since(began).Round(10*time.Millisecond))
	held := heldBy(t, c[1], "team%2Fbig.model:v1")
	if len(held) != 3 || held["a"] != held["b"] || held["b"] != held["c"] {
		t.Errorf("%v", held)
	}
	wantNames, wantBlobs := c[1].folderOf(t)
	if _, all := c[0].folderOf(t); len(wantBlobs) < 2 || slices.ContainsFunc(wantBlobs, func(blob string) bool { return !slices.Contains(all, blob) }) {
		t.Errorf("b has the blobs %v, a %v", wantBlobs, all) // a has one more: that of the unnamed model that create made
	}
	var want string
	for _, m := range c {
		names, blobs := m.folderOf(t)
		if diff := cmp.Diff(wantBlobs, blobs); diff != "" && m != c[0] {
			t.Errorf("%s has other blobs than b:\n%s", m.name, diff)
		}
		if len(names) != len(wantNames) {
			t.Errorf("%s has the names %v", m.name, names)
		}
		// All nodes give the same response.
		code, header, text := askHeader(t, "POST", m.url+"/api/generate", `{"model":"team/big.model:v1","prompt":"Hello","stream":false,"options":{"num_predict":8,"temperature":0}}`)
		var said struct{ Response string }
		if err := json.Unmarshal([]byte(text), &said); err != nil || code != 200 {
			t.Fatalf("%d %s", code, text)
		}
		if want == "" {
			want = said.Response
		}
		if said.Response != want || said.Response == "" {
			t.Errorf("%s answers %q through %s, not %q", m.name, said.Response, header.Get("X-Ollamamax-Node"), want)
		}
	}
}

// upstreamOf starts a registry that has one model, made from a file.
func upstreamOf(t *testing.T, name, file string) (*registrytest.Registry, string, manifest.Manifest) {
	t.Helper()
	home := t.TempDir()
	b := &beside{ollama: newest(t), addr: freeAddr(t), models: filepath.Join(home, "models")}
	b.url = "http://" + b.addr
	b.env = []string{"HOME=" + home, "OLLAMA_MODELS=" + b.models, "OLLAMA_HOST=" + b.addr, "OLLAMA_NO_CLOUD=1"}
	b.run(t)
	n, model := parseName(t, name), b.createOf(t, name, file, "You came from far away.")
	b.process.stop(t)
	dir, err := folder.Open(b.models)
	if err != nil {
		t.Fatal(err)
	}
	data, err := dir.Manifest(n, model)
	if err != nil {
		t.Fatal(err)
	}
	m, err := manifest.Parse(data)
	if err != nil {
		t.Fatal(err)
	}
	at := filepath.Join(b.models, "manifests", n.Host, n.Namespace, n.Model, n.Tag) // where a registrytest.Registry looks
	if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, data, 0o644)); err != nil {
		t.Fatal(err)
	}
	registry := registrytest.New(b.models)
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	return registry, server.URL, m
}

// runOllama runs the real ollama command against a node.
func runOllama(t *testing.T, m *member, args ...string) (string, error) {
	t.Helper()
	cmd := exec.Command(newest(t), args...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "OLLAMA_HOST="+m.api, "OLLAMA_NO_CLOUD=1")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestSmokeTheRegistryIsAskedForAModelOnce(t *testing.T) {
	testenv.Tier(t, "short", "figures")
	t.Parallel()
	registry, mirror, model := upstreamOf(t, "far:v1", "noise.gguf")
	members := []*member{realMember(t, "a"), realMember(t, "b"), realMember(t, "c")}
	for _, m := range members {
		m.models = "replicas: all, mirror: " + strconv.Quote(mirror)
	}
	c := form(t, members...)
	var pulling sync.WaitGroup
	for i := range 20 { // callers share one transfer
		pulling.Go(func() {
			if text, code := run(t, "pull", "far:v1", "--api", c[i%3].url); code != 0 {
				t.Errorf("status %d: %s", code, text)
			}
		})
	}
	pulling.Wait()
	for _, m := range c {
		if out, err := runOllama(t, m, "pull", "far:v1"); err != nil || !strings.Contains(out, "success") {
			t.Errorf("%v: %s", err, out)
		}
	}
	for _, b := range model.Blobs[:len(model.Blobs)-1] { // each pull reads the last one, the configuration
		if sent := registry.Sent(b.Digest); sent != b.Size {
			t.Errorf("the registry sent %d bytes of blob %s, which has %d", sent, b.Digest, b.Size)
		}
	}
	pulled := time.Now()
	eventually(t, "all see all replicas", func() bool { return len(heldBy(t, c[2], "far:v1")) == 3 })
	checkFigure(t, "announcing the replicas, without a periodic scan,", time.Since(pulled), 10*time.Second)
	if held := heldBy(t, c[2], "far:v1"); len(held) != 3 || held["a"] != model.Model || held["b"] != model.Model || held["c"] != model.Model {
		t.Errorf("%v, not %s", held, model.Model)
	}
	_, wantBlobs := c[0].folderOf(t)
	for _, m := range c {
		if names, blobs := m.folderOf(t); len(names) != 1 || len(blobs) != len(model.Blobs) || cmp.Diff(wantBlobs, blobs) != "" {
			t.Errorf("%s has %v %v", m.name, names, blobs)
		}
	}
	if out, err := runOllama(t, c[1], "pull", "nowhere:v1"); err == nil || !strings.Contains(out, "file does not exist") {
		t.Errorf("%v: %s", err, out)
	}

	// Each machine has pulled the model, so each has an original that only its own command deletes.
	for _, m := range c {
		if names, _ := m.folderOf(t); len(names) != 1 {
			t.Errorf("%s has %v before its own deletion, want its original", m.name, names)
		}
		if out, err := runOllama(t, m, "rm", "far:v1"); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		eventually(t, m.name+" has deleted it", func() bool {
			names, _ := m.folderOf(t)
			return len(names) == 0
		})
	}
}

func TestTheLastOfTwoMachinesPullsCreatesAndCopies(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	_, mirror, _ := upstreamOf(t, "far:v1", "noise.gguf")
	members := []*member{realMember(t, "a"), realMember(t, "b")}
	for _, m := range members {
		m.models = "replicas: 2, mirror: " + strconv.Quote(mirror)
	}
	off, others := form(t, members...).leader(t) // the only voter
	last := others[0]
	modelfile := filepath.Join(t.TempDir(), "Modelfile")
	if err := os.WriteFile(modelfile, []byte("FROM "+filepath.Join(engineDir(t), "sentence.gguf")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	off.crash(t)
	for _, args := range [][]string{{"pull", "far:v1"}, {"create", "mine", "-f", modelfile}, {"cp", "mine", "yours"}, {"pull", "far:v1"}} {
		began := time.Now()
		if out, err := runOllama(t, last, args...); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
		t.Logf("%v took %v", args, time.Since(began).Round(10*time.Millisecond))
	}
	if text, code := run(t, "pull", "far:v1", "--api", last.url); code != 0 {
		t.Errorf("ollamamax pull: %d %s", code, text)
	}
	off.start(t)
	off.up(t)
	for _, model := range []string{"far:v1", "mine", "yours"} {
		eventually(t, "both have "+model, func() bool { return len(heldBy(t, last, model)) == 2 })
	}
}

func TestDesiredReplicasAreRestoredAndSurplusOnesRemoved(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, realMember(t, "a"), realMember(t, "b"), realMember(t, "c"))
	create(t, c[0].url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	if text, code := run(t, "pull", "m", "--replicas", "2", "--nodes", "a,b", "--api", c[0].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	if text, code := run(t, "place", "m", "--nodes", "", "--api", c[0].url); code != 0 {
		t.Fatalf("place: %d %s", code, text)
	}
	holders := func(m *member) (names []string) {
		for name := range heldBy(t, m, "m") {
			names = append(names, name)
		}
		slices.Sort(names)
		return names
	}
	if got := holders(c[0]); !slices.Equal(got, []string{"a", "b"}) { // who asked sees what was done
		t.Fatalf("held by %v", got)
	}
	c[1].kill()
	began := time.Now()
	eventually(t, "c holds the model instead of b", func() bool { return slices.Contains(holders(c[0]), "c") })
	t.Logf("restored %v after the kill", time.Since(began).Round(10*time.Millisecond))
	c[1].start(t)
	least := 3
	eventually(t, "one of three replicas is given up", func() bool {
		onDisk := 0
		for _, m := range c {
			names, _ := m.folderOf(t)
			onDisk += len(names)
		}
		least = min(least, onDisk)
		return onDisk == 2 && len(holders(c[0])) == 2
	})
	if least < 2 {
		t.Errorf("there were only %d for a moment", least)
	}
	// The node without a replica has deleted the name and the blobs.
	for _, m := range c {
		m.up(t)
		if slices.Contains(holders(c[0]), m.name) || m == c[0] {
			continue
		}
		eventually(t, m.name+" has neither name nor blob", func() bool {
			names, blobs := m.folderOf(t)
			return len(names) == 0 && len(blobs) == 0
		})
	}
}

func TestARestartCopiesNothing(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	members := []*member{realMember(t, "a"), realMember(t, "b"), realMember(t, "c")}
	for _, m := range members {
		m.models = `replicas: 2, mirror: "http://127.0.0.1:9"` // and otherwise as users have it
	}
	c := form(t, members...)
	create(t, c[0].url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	var stops, other *member
	eventually(t, "a second copy", func() bool {
		held := heldBy(t, c[0], "m")
		if stops, other = c[1], c[2]; held["c"] != "" {
			stops, other = c[2], c[1]
		}
		return len(held) == 2
	})
	same := func(when string) { // for three seconds: the leader looks once a second
		t.Helper()
		for range 15 {
			time.Sleep(200 * time.Millisecond)
			if names, _ := other.folderOf(t); len(names) > 0 || len(transfers(t, c[0])) > 0 {
				t.Fatalf("%s %s gets %v", when, other.name, names)
			}
			if names, _ := stops.folderOf(t); len(names) != 1 {
				t.Fatalf("%s %s has %v", when, stops.name, names)
			}
		}
	}
	gone := func() { // as the current leader sees it
		t.Helper()
		eventually(t, stops.name+" is dead", func() bool {
			return condition(t, c[0], stops.name) == cluster.Dead && condition(t, other, stops.name) == cluster.Dead
		})
	}
	stops.stop(t)
	gone()
	same("after a planned stop")
	stops.start(t)
	stops.up(t)
	same("after the return")
	stops.kill()
	gone()
	same("after a crash")
	stops.start(t) // which ends the engine that the crash left
	stops.up(t)
}
