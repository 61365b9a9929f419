package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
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
	eventually(t, m.name+" gives a confirmed backup", func() bool {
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

// The moments of the kills are spread over the time that an undisturbed command takes.
func TestKillingABackupOrARestoreLeavesTheOldStateOrTheNew(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	besideOthers(t)
	const models, users = 3, 150
	moments, victims := 1, []string{"the command"} // cmd/ollamamax kills the nodes, in a simulated cluster
	if quiet {
		moments, victims = 15, append(victims, "the asked node", "the leader")
	}
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
	round := 0
	another := func() string { // a backup with new names, which needs several parts
		round++
		s := cluster.NewState()
		for i := range users {
			name := fmt.Sprintf("n%d-%d", round, i)
			s.Keyless[name] = cluster.UserRights{Name: name, Role: cluster.RoleUser, Models: strings.Fields(strings.Repeat(strings.Repeat("x", 200)+" ", 4))}
			if i < models {
				s.Models[name] = cluster.Desired{Name: name, Digest: strings.Repeat("a", 64), Replicas: 1, Labels: map[string]string{"on": "no machine"}}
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
	outcomes := map[string]int{}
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
		return of * time.Duration(3*(i/len(victims)+1)) / time.Duration(2*moments+2)
	}
	for i := range len(victims) * moments {
		victim := victims[i%len(victims)]
		c[0].expect(t, 0, "", "key", "create", "--name", "n1-0") // a new version with the same users
		before := backupIn(t, file)
		_, err := disturb(victim, moment(i, backupTakes), "backup", file)
		after := backupIn(t, file)
		if len(after.Users) != users || err == nil && !after.Unconfirmed && after.Version == before.Version {
			t.Fatalf("killed %s: %v; the backup has version %d and %d people", victim, err, after.Version, len(after.Users))
		}
		outcomes[fmt.Sprintf("backup, killed %s, new file: %v", victim, after.Version > before.Version)]++
	}
	for i := range len(victims) * moments {
		victim := victims[i%len(victims)]
		file, whole := another(), false
		_, err := disturb(victim, moment(i, restoreTakes), "restore", file, "--force")
		for _, m := range c {
			b := backupOf(t, m)
			mustBeWhole := whole || err == nil
			whole = len(b.Models) == round*models && len(b.Users) == round*users
			if !whole && (mustBeWhole || len(b.Models) != (round-1)*models || len(b.Users) != (round-1)*users) {
				t.Fatalf("killed %s in round %d: %v; %s has %d models and %d people", victim, round, err, m.name, len(b.Models), len(b.Users))
			}
		}
		outcomes[fmt.Sprintf("restore, killed %s, restored: %v", victim, whole)]++
		eventually(t, "the restore can be repeated", func() bool {
			_, code := run(t, "restore", file, "--force", "--api", c[0].url)
			return code == 0
		})
	}
	t.Logf("a backup took %v, a restore %v: %s", backupTakes, restoreTakes, asJSON(t, outcomes))
}
