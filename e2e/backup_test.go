package e2e

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// expect runs a command against the member, checks its exit status and a part of its output, and returns the output.
func (m *member) expect(t *testing.T, status int, part string, args ...string) string {
	t.Helper()
	text, code := run(t, append(args, "--api", m.url)...)
	if code != status || !strings.Contains(text, part) {
		t.Fatalf("%v: want %d and %q, got %d: %.2000s", args, status, part, code, text)
	}
	return text
}

// backupOf returns a backup with all that the member's cluster has agreed on.
func backupOf(t *testing.T, m *member) (b api.Backup) {
	t.Helper()
	eventually(t, time.Minute, m.name+" gives a confirmed backup", func() bool {
		_, text := ask(t, "POST", m.url+"/api/v1/backup", "")
		var err error
		b, err = backup.Read(strings.NewReader(text))
		return err == nil && !b.Unconfirmed
	})
	return b
}

func backupIn(t *testing.T, file string) api.Backup {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := backup.Read(f)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func backupFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestABackupUnderWritesIsRestoredIntoANewCluster(t *testing.T) {
	t.Parallel()
	registry := registrytest.New(t.TempDir())
	if _, err := registry.Add("far:v1", []byte("weights"), []byte("{}")); err != nil {
		t.Fatal(err)
	}
	mirror := httptest.NewServer(registry)
	t.Cleanup(mirror.Close)
	machine := func(name string) *member {
		models := t.TempDir()
		return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), models: "replicas: 1, mirror: " + strconv.Quote(mirror.URL),
			args: []string{"--engine-url", startFake(t, "-folder", models)}, env: []string{"OLLAMA_MODELS=" + models}}
	}
	old := form(t, machine("a"), machine("b"))
	old[0].expect(t, 0, "", "pull", "far:v1", "--nodes", "b")
	old[0].expect(t, 0, "", "place", "far:v1", "--pin")
	annsKey := strings.TrimSpace(old[0].expect(t, 0, "omx_", "key", "create", "--name", "ann", "--role", "operator", "--models", "far*", "--limit", "60/m"))
	annIsOut := func(m *member) {
		t.Helper()
		if code, text := ask(t, "GET", m.url+"/api/v1/usage", "", "Authorization", "Bearer "+annsKey); code != 401 {
			t.Errorf("ann's old key: %d %s", code, text)
		}
	}

	file, written := filepath.Join(t.TempDir(), "backup"), 0
	var saved api.Backup
	for range 3 {
		before := written
		command := start(t, []string{"HOME=" + homeDir(t)}, binary, "backup", file, "--api", old[1].url)
		for running := true; running; written++ {
			if code, text := ask(t, "POST", old[0].url+"/api/v1/keys", fmt.Sprintf(`{"user":"u%05d"}`, written)); code != 201 {
				t.Fatalf("%d %s", code, text)
			}
			select {
			case <-command.exited:
				running = false
			default:
			}
		}
		saved = backupIn(t, file)
		if n := len(saved.People) - 1; command.err != nil || n < before || n > 0 && saved.People[n].Name != fmt.Sprintf("u%05d", n-1) {
			t.Fatalf("%v; %d people were added before the backup, which has %v", command.err, before, saved.People)
		}
	}
	old[0].expect(t, 0, "", "user", "remove", "ann")
	old[1].expect(t, 0, "was removed since", "restore", file)
	annIsOut(old[1])

	fresh := form(t, machine("a"), machine("b"))
	m, whole := fresh[1], asJSON(t, saved)
	admin := strings.TrimSpace(m.expect(t, 0, "omx_", "key", "create", "--name", "zoe", "--role", "administrator"))
	for says, text := range map[string]string{
		"truncated": whole[:len(whole)/2], "altered": strings.Replace(whole, "operator", "administrator", 1),
		"newer version": `{"ollamamax_backup":99,"more":1}`, "not an OllamaMax backup": "my thesis", "16 MiB": strings.Repeat(" ", 16<<20+1),
	} {
		bad := backupFile(t, text)
		m.expect(t, 1, says, "restore", bad)
		m.expect(t, 1, "not overwritten", "backup", bad)
		if left, err := os.ReadFile(bad); err != nil || string(left) != text {
			t.Errorf("%s: the file has changed: %v", says, err)
		}
		if code, answer := ask(t, "POST", m.url+"/api/v1/restore", text); code != 400 || !strings.Contains(answer, says) {
			t.Errorf("%s: %d %s", says, code, answer)
		}
	}
	for query, want := range map[string]int{"dryrun=true": 400, "plan=another": 409} {
		if code, answer := ask(t, "POST", m.url+"/api/v1/restore?"+query, whole); code != want {
			t.Errorf("?%s: %d %s", query, code, answer)
		}
	}
	m.expect(t, 1, "another cluster", "backup", file)
	m.expect(t, 0, "only on b", "restore", file, "--dry-run")
	if b := backupOf(t, m); len(b.Models) != 0 || len(b.People) != 1 {
		t.Fatalf("changed before the restore: %+v", b)
	}

	m.expect(t, 0, "restored (models: 1,", "restore", file, "--token", admin)
	m.expect(t, 0, "nothing to restore", "restore", file, "--token", admin)
	m.expect(t, 0, "none (from a backup)", "user", "list")
	annIsOut(m)
	m.expect(t, 0, "role operator, models far*, limit 60/m", "key", "create", "--name", "Ann")
	got := backupOf(t, fresh[0])
	want := strings.ReplaceAll(asJSON(t, saved.Models), string(nodeOf(t, old[0], "b").ID), string(nodeOf(t, m, "b").ID))
	if diff := cmp.Diff(want, asJSON(t, got.Models)) + cmp.Diff(append(saved.People, cluster.Person{Name: "zoe", Role: cluster.Administrator}), got.People); diff != "" {
		t.Error(diff)
	}
	eventually(t, time.Minute, "the new b has the model", func() bool { return heldBy(t, m, "far:v1")["b"] == saved.Models[0].Digest })

	m.expect(t, 0, "", "key", "create", "--name", "new")
	m.expect(t, 1, "--force", "restore", file)
	m.expect(t, 0, "nothing to restore", "restore", file, "--force")

	old[0].kill() // the only voter
	old[1].expect(t, 0, "cannot reach a quorum", "backup", file)
}

// The moments of the kills are spread over the time that an undisturbed command takes.
func TestKillingABackupOrARestoreLeavesTheOldStateOrTheNew(t *testing.T) {
	besideOthers(t)
	const models, people = 3, 150
	moments := 1
	if quiet {
		moments = 15
	}
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
	round := 0
	another := func() string { // a backup with new names, which needs several parts
		round++
		s := cluster.NewState()
		for i := range people {
			name := fmt.Sprintf("n%d-%d", round, i)
			s.Keyless[name] = cluster.Person{Name: name, Role: cluster.User, Models: strings.Fields(strings.Repeat(strings.Repeat("x", 200)+" ", 4))}
			if i < models {
				s.Models[name] = cluster.Wanted{Name: name, Digest: strings.Repeat("a", 64), Replicas: 1, Labels: map[string]string{"on": "no machine"}}
			}
		}
		return backupFile(t, asJSON(t, backup.Of(s, time.Now(), true)))
	}
	// disturb runs a command against a follower and kills a victim after some time. It returns when all nodes are up again.
	disturb := func(victim string, after time.Duration, args ...string) (took time.Duration, err error) {
		leader, others := c.leader(t)
		command := start(t, []string{"HOME=" + homeDir(t)}, binary, append(args, "--api", others[0].url)...)
		began := time.Now()
		time.Sleep(after)
		if m := map[string]*member{"the asked node": others[0], "the leader": leader}[victim]; m != nil {
			m.kill()
			m.start(t)
			c.settled(t)
		} else if victim == "the command" {
			command.kill()
		}
		<-command.exited
		return time.Since(began), command.err
	}
	victims, outcomes := []string{"the command", "the asked node", "the leader"}, map[string]int{}
	restoreTakes, err := disturb("", 0, "restore", another(), "--force")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "backup")
	c[0].expect(t, 0, "saved", "backup", file)
	backupTakes, err := disturb("", 0, "backup", file)
	if err != nil {
		t.Fatal(err)
	}
	moment := func(i int, of time.Duration) time.Duration {
		return of * time.Duration(3*(i/3+1)) / time.Duration(2*moments+2)
	}
	for i := range 3 * moments {
		c[0].expect(t, 0, "", "key", "create", "--name", "n1-0") // a new version with the same people
		before := backupIn(t, file)
		_, err := disturb(victims[i%3], moment(i, backupTakes), "backup", file)
		after := backupIn(t, file)
		if len(after.People) != people || err == nil && !after.Unconfirmed && after.Version == before.Version {
			t.Fatalf("killed %s: %v; the backup has version %d and %d people", victims[i%3], err, after.Version, len(after.People))
		}
		outcomes[fmt.Sprintf("backup, killed %s, new file: %v", victims[i%3], after.Version > before.Version)]++
	}
	for i := range 3 * moments {
		file, whole := another(), false
		_, err := disturb(victims[i%3], moment(i, restoreTakes), "restore", file, "--force")
		for _, m := range c {
			b := backupOf(t, m)
			mustBeWhole := whole || err == nil
			whole = len(b.Models) == round*models && len(b.People) == round*people
			if !whole && (mustBeWhole || len(b.Models) != (round-1)*models || len(b.People) != (round-1)*people) {
				t.Fatalf("killed %s in round %d: %v; %s has %d models and %d people", victims[i%3], round, err, m.name, len(b.Models), len(b.People))
			}
		}
		outcomes[fmt.Sprintf("restore, killed %s, restored: %v", victims[i%3], whole)]++
		eventually(t, time.Minute, "the restore can be repeated", func() bool {
			_, code := run(t, "restore", file, "--force", "--api", c[0].url)
			return code == 0
		})
	}
	t.Logf("a backup took %v, a restore %v: %s", backupTakes, restoreTakes, asJSON(t, outcomes))
}
