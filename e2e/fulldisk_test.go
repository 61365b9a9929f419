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
)

func TestAFullDiskDuringATransferGivesOneErrorAndKeepsTheReceivedBytes(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	needsRoot(t)
	a, b := realMember(t, "a"), realMember(t, "b")
	b.disk = "600m" // twice the model, and a little
	// The engine's folder is on another disk.
	b.models = quietModels + fmt.Sprintf(", disk_reserve_bytes: 0, bandwidth: 30000000}\nengine: {models_dir: %s", strconv.Quote(filepath.Join(t.TempDir(), "models")))
	a.models = quietModels + ", disk_reserve_bytes: 0"
	form(t, a, b)
	create(t, a.url, "big", large(t))
	create(t, b.url, "small", filepath.Join(engineDir(t), "noise.gguf"))

	pull := func() <-chan ended { return running(t, "pull", "big", "--replicas", "2", "--api", a.url) }
	have := func() (n int64) {
		for _, one := range transfers(t, b) {
			n += one.Have
		}
		return n
	}
	inside := func(script string) { // in b's mounts
		cmd := exec.Command("nsenter", "-t", strconv.Itoa(b.Process.Pid), "-m", "sh", "-c", script, "sh", filepath.Join(b.dataDir, "filler"))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v %s", script, err, out)
		}
	}
	end := pull()
	eventually(t, "a part of it is there", func() bool {
		select {
		case e := <-end:
			t.Fatalf("pull: %d %s", e.code, e.text)
		default:
		}
		return have() > 50e6
	})
	inside(`cat /dev/zero > "$1" 2>/dev/null || true`)
	e := <-end
	if e.code == 0 || !strings.Contains(e.text, "disk is full") || strings.Count(e.text, "ollamamax:") != 1 {
		t.Errorf("pull: %d %s", e.code, e.text)
	}
	for _, m := range []*member{a, b} {
		if code, _, text := generate(t, m, "small", "unhurt"); code != 200 {
			t.Errorf("%s: %d %s", m.name, code, text)
		}
		if text, code := run(t, "status", "--api", m.url); code != 0 || strings.Contains(text, "No quorum") {
			t.Errorf("%s: %d %s", m.name, code, text)
		}
	}
	// A node measures its disk twice a minute. A figure from before the disk was full must not pass for a new one.
	eventually(t, "the leader knows that b is full", func() bool { return nodeOf(t, a, "b").DiskFree < 100e6 })
	inside(`rm "$1"`)
	eventually(t, "the leader knows that b has room again", func() bool { return nodeOf(t, a, "b").DiskFree > 300e6 })
	began := time.Now()
	end = pull()
	eventually(t, "it goes on", func() bool {
		if len(end) > 0 {
			t.Fatalf("the second pull has ended early: %+v", <-end)
		}
		return have() > 0
	})
	if n := have(); n < 50e6 {
		t.Errorf("it went on with %d bytes", n)
	}
	if e := <-end; e.code != 0 {
		t.Fatalf("pull again: %d %s", e.code, e.text)
	}
	t.Logf("the rest came in %v", time.Since(began).Round(10*time.Millisecond))
	if held := heldBy(t, a, "big"); len(held) != 2 || held["a"] != held["b"] {
		t.Errorf("held by %v", held)
	}
}

// TestANodeWithAFullDiskStillServesAfterAnElectionAndARestart fills the disk of a node's data directory, has the others
// elect, and starts the node again.
func TestANodeWithAFullDiskStillServesAfterAnElectionAndARestart(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	needsRoot(t)
	a, b, c := fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m")
	b.disk, b.again = "20m", true
	all := form(t, a, b, c)
	serve := func() string { // the id of b's node; "" for none
		text, _ := exec.Command("pgrep", "-P", strconv.Itoa(b.Process.Pid)).Output()
		return strings.TrimSpace(string(text))
	}
	inside := func(script string) {
		if out, err := exec.Command("nsenter", "-t", strconv.Itoa(b.Process.Pid), "-m", "sh", "-c", script, "sh", filepath.Join(b.dataDir, "filler")).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v %s", script, err, out)
		}
	}
	quorum := func(m *member) bool { s, ok := status(t, m); return ok && s.Quorum }
	expectResponse := func(when string) {
		t.Helper()
		if code, _, text := generate(t, b, "m", "Hello"); code != 200 {
			t.Errorf("%s: %d %s", when, code, text)
		}
	}

	was := serve()
	inside(`cat /dev/zero > "$1" 2>/dev/null || true`)
	for range 3 { // elections: b must write down each of them
		leads, others := all.leader(t)
		if _, code := run(t, "leader", others[0].name, "--api", leads.url); code != 0 {
			run(t, "leader", others[1].name, "--api", leads.url)
		}
		expectResponse("after an election")
	}
	if now := serve(); now != was {
		t.Fatalf("b has ended:\n%s", b.output)
	}
	if text, code := run(t, "key", "create", "--name", "x", "--api", a.url); code != 0 {
		t.Errorf("the others cannot agree: %s", text)
	}

	if err := exec.Command("kill", was).Run(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "b starts on a full disk", func() bool { return serve() != was && responds(b.url+"/readyz") })
	expectResponse("after a start on a full disk")

	inside(`rm "$1"`)
	eventually(t, "b takes part again", func() bool { return quorum(b) })
	eventually(t, "b knows what was agreed meanwhile", func() bool {
		text, _ := run(t, "user", "list", "--api", b.url)
		return strings.Contains(text, "x ")
	})
}
