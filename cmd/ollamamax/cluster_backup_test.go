package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

// startPair starts a new cluster of the nodes a and b, whose engines keep their models in folders.
func startPair(t *testing.T, c *clustertest.Cluster) (a, b *clustertest.Node) {
	add := func(name, token string) *clustertest.Node {
		return c.Add(func(s *clustertest.Setup) {
			s.Config.Node.Name, s.Config.Cluster.Join, s.Alone = name, token, token == ""
			s.Engine.Folder = t.TempDir()
			s.Config.Engine.ModelsDir = s.Engine.Folder
			s.Config.Models.Mirror = c.Registry().URL
		})
	}
	a = add("a", "")
	b = add("b", gjson.Get(a.Ask("POST", "/api/v1/tokens", "{}").Body, "token").Str)
	c.AwaitSettled()
	return a, b
}

func parseBackup(t *testing.T, text string) api.Backup {
	t.Helper()
	b, err := backup.Read(strings.NewReader(text))
	if err != nil || b.Unconfirmed {
		t.Fatalf("%v: %.2000s", err, text)
	}
	return b
}

func readText(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// backUpUnderWrites makes three backups at one node while another one adds users. Each must have all earlier users, without a gap.
func backUpUnderWrites(t *testing.T, writer, asked *clustertest.Node, file string) (saved api.Backup) {
	written := 0
	for range 3 {
		before, status := written, make(chan int, 1)
		go func() {
			time.Sleep(5 * time.Millisecond) // until the writes are under way
			code, _ := askNode(t, asked, "backup", file)
			status <- code
		}()
		for ; len(status) == 0; written++ {
			wantStatus(t, writer.Ask("POST", "/api/v1/keys", fmt.Sprintf(`{"user":"u%05d"}`, written)), 201)
		}
		if code := <-status; code != 0 {
			t.Fatalf("backup: status %d", code)
		}
		saved = parseBackup(t, readText(t, file))
		n := len(saved.Users) - 1 // without ann
		if n < before || n > 0 && saved.Users[n].Name != fmt.Sprintf("u%05d", n-1) {
			t.Fatalf("%d people were added before the backup, which has %v", before, saved.Users)
		}
	}
	return saved
}

// refusesBadBackups checks that neither the commands nor the API take a damaged backup.
func refusesBadBackups(t *testing.T, tr *transcript, n *clustertest.Node, whole string) {
	for _, tc := range []struct{ name, text string }{
		{"half of a backup", whole[:len(whole)/2]},
		{"an edited backup", strings.Replace(whole, "operator", "administrator", 1)},
		{"a later format", `{"ollamamax_backup":99,"more":1}`},
		{"another kind of file", "my thesis"},
		{"a huge file", strings.Repeat(" ", 16<<20+1)},
	} {
		bad := filepath.Join(t.TempDir(), "backup")
		if err := os.WriteFile(bad, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		tr.response("POST /api/v1/restore with "+tc.name, n.Ask("POST", "/api/v1/restore", tc.text), 400)
		tr.run(n, "restore "+bad, 1)
		tr.run(n, "backup "+bad, 1)
		if readText(t, bad) != tc.text {
			t.Errorf("%s: the file has changed", tc.name)
		}
	}
	wantStatus(t, n.Ask("POST", "/api/v1/restore?dryrun=true", whole), 400)
	wantStatus(t, n.Ask("POST", "/api/v1/restore?plan=another", whole), 409)
}

func TestABackupUnderWritesIsRestoredIntoANewCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		// The number of users that are added during the backups varies.
		tr.mask(`.*\bu\d{5}\b.*\n`, "")
		tr.mask(`users: \d+`, "users: N")

		if _, err := c.Registry().Add("far:v1", []byte("weights"), []byte("{}")); err != nil {
			t.Fatal(err)
		}
		backupOf := func(n *clustertest.Node) api.Backup { return parseBackup(t, n.Ask("POST", "/api/v1/backup", "").Body) }
		keyIn := regexp.MustCompile(`omx_\w+`).FindString
		oldA, oldB := startPair(t, c)
		command(t, oldA, "pull far:v1 --nodes b", 0)
		command(t, oldA, "place far:v1 --pin", 0)
		annsKey := keyIn(command(t, oldA, "key create --name ann --role operator --models far* --limit 60/m", 0, "omx_"))
		annIsOut := func(n *clustertest.Node) {
			t.Helper()
			wantStatus(t, n.Ask("GET", "/api/v1/usage", "", "Authorization", "Bearer "+annsKey), 401)
		}
		file := filepath.Join(t.TempDir(), "backup")
		saved := backUpUnderWrites(t, oldA, oldB, file)
		command(t, oldA, "user remove ann", 0)
		tr.run(oldB, "restore "+file, 0)
		annIsOut(oldB)

		a, b := startPair(t, c)
		admin := keyIn(command(t, b, "key create --name zoe --role administrator", 0, "omx_"))
		refusesBadBackups(t, tr, b, readText(t, file))
		tr.run(b, "backup "+file, 1)
		tr.run(b, "restore --dry-run "+file, 0)
		if got := backupOf(b); len(got.Models) != 0 || len(got.Users) != 1 {
			t.Fatalf("changed before the restore: %+v", got)
		}

		tr.run(b, "restore "+file+" --token "+admin, 0)
		tr.run(b, "restore "+file+" --token "+admin, 0)
		tr.run(b, "user list", 0)
		annIsOut(b)
		tr.run(b, "key create --name Ann", 0)
		got := backupOf(a)
		wantModels, _ := json.Marshal(saved.Models) // it was JSON before
		gotModels, _ := json.Marshal(got.Models)
		if want := strings.ReplaceAll(string(wantModels), string(oldB.ID()), string(b.ID())); string(gotModels) != want {
			t.Errorf("the models are %s, want %s", gotModels, want)
		}
		zoe := cluster.UserRights{Name: "zoe", Role: cluster.RoleAdministrator, Account: a.State().AccountOf("zoe")}
		if diff := cmp.Diff(append(saved.Users, zoe), got.Users); diff != "" {
			t.Error(diff)
		}
		c.AwaitWithin(10*time.Second, "the model on the new b", func() bool {
			return gjson.Get(b.Ask("GET", "/api/v1/models/far:v1", "").Body, `replicas.#(node=="b").digest`).Str == saved.Models[0].Digest
		})

		command(t, b, "key create --name new", 0)
		tr.run(b, "restore "+file, 1)
		tr.run(b, "restore --force "+file, 0)

		oldA.Kill() // the only voter
		tr.run(oldB, "backup "+file, 0)
	})
}

// largeBackup writes a backup that is restored in several parts. Each round has other names.
func largeBackup(t *testing.T, round, models, users int) (file string) {
	s, long := cluster.NewState(), slices.Repeat([]string{strings.Repeat("x", 200)}, 4)
	for i := range users {
		name := fmt.Sprintf("n%d-%d", round, i)
		s.Keyless[name] = cluster.UserRights{Name: name, Role: cluster.RoleUser, Models: long}
		if i < models {
			nowhere := map[string]string{"on": "no machine"}
			s.Models[name] = cluster.Desired{Name: name, Digest: strings.Repeat("a", 64), Replicas: 1, Labels: nowhere, Stays: true}
		}
	}
	data, err := json.Marshal(backup.Of(s, time.Now(), true))
	if err != nil {
		t.Fatal(err)
	}
	file = filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// disturb runs a command on a follower, and kills "the leader" or "the asked node" after some time. It restarts the victim, and
// reports whether the command has succeeded.
func disturb(t *testing.T, c *clustertest.Cluster, who string, after time.Duration, args ...string) bool {
	asked, victim := c.Followers()[0], c.Leader()
	if who == "the asked node" {
		victim = asked
	}
	status := make(chan int, 1)
	go func() {
		code, _ := askNode(t, asked, args...)
		status <- code
	}()
	time.Sleep(after)
	if len(status) > 0 {
		t.Errorf("%v has ended before the kill after %v", args, after)
	}
	victim.Kill()
	victim.Start()
	c.AwaitSettled()
	return <-status == 0
}

func TestKillingANodeInABackupOrARestoreLeavesTheOldStateOrTheNew(t *testing.T) {
	t.Parallel()
	for _, victim := range []string{"the asked node", "the leader"} {
		t.Run(victim, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				const models, users = 3, 150
				nodes := c.Start(3)
				timed := func(line string) time.Duration {
					asked, began := c.Followers()[0], time.Now()
					command(t, asked, line, 0)
					return time.Since(began)
				}
				file := filepath.Join(t.TempDir(), "backup")
				restoreTakes, backupTakes := timed("restore --force "+largeBackup(t, 1, models, users)), timed("backup "+file)

				command(t, nodes[0], "key create --name n1-0", 0) // a new version with the same users
				before := parseBackup(t, readText(t, file))
				succeeded := disturb(t, c, victim, backupTakes/4, "backup", file)
				after, err := backup.Read(strings.NewReader(readText(t, file)))
				stale := succeeded && !after.Unconfirmed && after.Version == before.Version
				if err != nil || len(after.Users) != users || stale {
					t.Fatalf("the backup has version %d and %d people: %v", after.Version, len(after.Users), err)
				}

				for i, moment := range []time.Duration{restoreTakes / 4, restoreTakes / 2} {
					round := 2 + i
					file := largeBackup(t, round, models, users)
					restored := disturb(t, c, victim, moment, "restore", "--force", file)
					for _, n := range nodes {
						b := parseBackup(t, n.Ask("POST", "/api/v1/backup", "").Body)
						has := func(rounds int) bool { return len(b.Models) == rounds*models && len(b.Users) == rounds*users }
						restored = restored || has(round)
						if restored && !has(round) || !restored && !has(round-1) {
							t.Fatalf("killed after %v: %s has %d models and %d people", moment, n.Name, len(b.Models), len(b.Users))
						}
					}
					command(t, nodes[0], "restore --force "+file, 0)
				}
			})
		})
	}
}
