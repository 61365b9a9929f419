package backup

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

var (
	now        = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	one, other = strings.Repeat("a", 64), strings.Repeat("b", 64)
)

type ids = []cluster.NodeID

// clusterOf returns a cluster whose members have the ids ID-NAME.
func clusterOf(id string, names ...string) *cluster.State {
	s := cluster.NewState()
	s.ClusterID = id
	for _, name := range names {
		node := cluster.NodeID(id + "-" + name)
		s.Members[node] = cluster.Member{ID: node, Name: name}
	}
	return s
}

// try applies commands as they come out of Raft's log.
func try(s *cluster.State, commands ...cluster.Command) (*cluster.State, error) {
	for _, c := range commands {
		c.At = now
		text, err := c.Encode()
		if err == nil {
			c, err = cluster.DecodeCommand(text)
		}
		if err == nil {
			s, err = s.Apply(c)
		}
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

func must(t *testing.T, s *cluster.State, commands ...cluster.Command) *cluster.State {
	t.Helper()
	s, err := try(s, commands...)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func place(name, digest string) cluster.Command {
	return cluster.Command{Place: &cluster.Place{Model: name, Digest: &digest}}
}

func forget(name string) cluster.Command {
	return cluster.Command{Forget: &cluster.Forget{Model: name}}
}

func key(user string, role cluster.UserRole) cluster.Command {
	return cluster.Command{CreateKey: &cluster.CreateKey{Key: cluster.Key{User: user, Role: role, Kind: cluster.SecretKey, Hash: cluster.HashSecret(cluster.NewSecret())}}}
}

// restore plans a restore into a cluster where the machine attic holds some models.
func restore(b api.Backup, s *cluster.State, held ...cluster.Model) (commands []cluster.Command, result api.Restored) {
	change, result := Plan(b, s, cluster.NewView("new-attic", now, []*cluster.Node{{ID: "new-attic", Name: "attic", Condition: cluster.Alive, Models: held}}), nil)
	for _, part := range change.Parts() {
		commands = append(commands, cluster.Command{Restore: part})
	}
	return commands, result
}

func encode(t *testing.T, b api.Backup) []byte {
	t.Helper()
	text, err := json.Marshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestARestoreAdaptsModelsAndReplacesNone(t *testing.T) {
	type W = cluster.Desired
	for name, tc := range map[string]struct {
		saved W
		since []cluster.Command
		held  cluster.Model
		says  string
		want  *W // nil: as before the restore
	}{
		"machines by name":  {saved: W{Replicas: 1, Nodes: ids{"old-attic"}, Split: true}, says: "add replicas: 1, only on attic", want: &W{Replicas: 1, Nodes: ids{"new-attic"}, Split: true}},
		"one machine gone":  {saved: W{Replicas: 2, Nodes: ids{"old-attic", "old-shed"}, Also: ids{"old-shed"}}, says: "not in this cluster: shed;", want: &W{Replicas: 1, Nodes: ids{"new-attic"}}},
		"all machines gone": {saved: W{Replicas: 1, Nodes: ids{"old-shed"}}, says: "skip may only be on shed"},
		"pulled again":      {saved: W{Replicas: 1}, since: []cluster.Command{place("M", other)}, says: "keep the cluster has another model"},
		"placed again":      {saved: W{Replicas: 2}, since: []cluster.Command{place("m", one)}, says: "keep has other settings"},
		"deleted":           {saved: W{Replicas: 2}, since: []cluster.Command{forget("m")}, says: "was deleted on 2026-05-01; will be downloaded", want: &W{Replicas: 2}},
		"a person's model":  {saved: W{Replicas: 1}, held: cluster.Model{Name: "m:latest", Digest: other}, says: "skip attic has another model"},
		"forgotten copies":  {saved: W{Replicas: 1}, held: cluster.Model{Name: "m", Digest: one, Placed: true}, says: "will be pinned", want: &W{Replicas: 1, Pin: true}},
		"made and lost":     {saved: W{Replicas: 1, Made: true}, says: "skip no node has its files"},
		"made and renamed":  {saved: W{Replicas: 1, Made: true}, held: cluster.Model{Name: "n", Digest: one}, says: "add", want: &W{Replicas: 1, Made: true}},
	} {
		t.Run(name, func(t *testing.T) {
			old := must(t, clusterOf("old", "attic", "shed"), forget("mine"))
			tc.saved.Name, tc.saved.Digest = "m", one
			old.Models["m:latest"] = tc.saved
			before := must(t, clusterOf("new", "attic"), append(tc.since, place("mine", other))...)
			commands, result := restore(Of(old, now, true), before, tc.held)
			if len(result.Models) != 1 || !strings.Contains(result.Models[0].Action+" "+result.Models[0].Note, tc.says) {
				t.Errorf("%+v", result.Models)
			}
			after := must(t, before, commands...)
			if w := tc.want; w != nil {
				w.Name, w.Digest, w.Version = "m", one, after.Version
				before.Models["m:latest"] = *w
			}
			if diff := cmp.Diff(before.Models, after.Models); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestAModelThatAnOllamaHadBeforeComesBackFromItsRegistry(t *testing.T) {
	old := clusterOf("old", "attic")
	old.Models["m:latest"] = cluster.Desired{Name: "m", Digest: one, Replicas: 1, Made: true}
	b, s, view := Of(old, now, true), clusterOf("new", "attic"), cluster.NewView("new-attic", now, nil)
	if lost := Lost(b, s, view); len(lost) != 1 || len(Lost(b, old, view)) != 0 {
		t.Fatalf("lost: %+v", lost)
	}
	if change, result := Plan(b, s, view, map[string]bool{"m:latest": true}); len(change.Models) != 1 || !change.Models[0].IsResolved() {
		t.Errorf("got %+v and %+v, want a model that the nodes may download", change.Models, result.Models)
	}
	if change, result := Plan(b, s, view, nil); len(change.Models) != 0 || !strings.Contains(result.Models[0].Note, "ollamamax pull") {
		t.Errorf("%+v", result.Models)
	}
}

func TestUsersComeBackWithoutAccess(t *testing.T) {
	guest := key("guest", cluster.RoleUser)
	guest.CreateKey.Key.ExpiresAt = now.Add(time.Minute)
	old := must(t, clusterOf("old"), key("ann", cluster.RoleViewer), key("bob", cluster.RoleOperator), key("bob", cluster.RoleUser), guest)
	b := Of(old, now.Add(time.Hour), true)
	for id, k := range old.Keys {
		if text := string(encode(t, b)); strings.Contains(text, id) || strings.Contains(text, base64.StdEncoding.EncodeToString(k.Hash)) {
			t.Errorf("the backup has a key: %s", text)
		}
	}
	removeBob := cluster.Command{RevokeKeys: &cluster.RevokeKeys{User: "bob"}}
	if _, result := restore(b, must(t, old, removeBob)); result.Users[1].Action != api.RestoreSkip {
		t.Errorf("a removed person: %+v", result.Users)
	}
	before := must(t, clusterOf("new"), key("ann", cluster.RoleAdministrator))
	commands, _ := restore(b, before)
	after := must(t, before, commands...)
	if diff := cmp.Diff(before.Keys, after.Keys) + cmp.Diff(map[string]cluster.UserRights{"bob": {Name: "bob", Role: cluster.RoleOperator, Account: old.ClusterID}}, after.Keyless); diff != "" {
		t.Error(diff)
	}
	for s, waits := range map[*cluster.State]bool{before: false, after: true, must(t, after, removeBob): false, must(t, after, key("bob", cluster.RoleUser)): false} {
		if got := len(s.Keyless) > 0; got != waits {
			t.Errorf("a user waits for a key: %t, want %t", got, waits)
		}
	}
}

func TestALargeRestoreTakesEffectWholeOrNotAtAll(t *testing.T) {
	old := must(t, clusterOf("old"), key("ann", cluster.RoleUser))
	for i := range 1500 {
		old.Models[fmt.Sprint("m:", i)] = cluster.Desired{Name: fmt.Sprint("m:", i), Digest: one, Replicas: 1}
	}
	b, s := Of(old, now, true), clusterOf("new")
	parts, _ := restore(b, s)
	again, _ := restore(b, s)
	last := parts[len(parts)-1]
	snapshot, err := must(t, s, parts[:len(parts)-1]...).Encode()
	if err == nil {
		s, err = cluster.DecodeState(snapshot)
	}
	if err != nil || len(parts) < 3 || len(s.Models) > 0 {
		t.Fatalf("before the last of %d parts: %v", len(parts), err)
	}
	for _, meanwhile := range []cluster.Command{place("m:7", other), forget("m:7"), key("ann", cluster.RoleViewer), again[0]} {
		if after, err := try(s, meanwhile, last); !errors.Is(err, cluster.ErrChanged) || len(after.Models) > 1 || len(after.Keyless) > 0 {
			t.Errorf("after %s: %v, %d models", meanwhile.Kind(), err, len(after.Models))
		}
	}
	// A user who was added before there were accounts comes back with that of their cluster.
	users := slices.Clone(b.Users)
	users[0].Account = b.ClusterID
	for _, after := range []*cluster.State{must(t, s, forget("unrelated"), last), must(t, s, again...)} {
		if got := Of(after, now, true); !cmp.Equal(b.Models, got.Models) || !cmp.Equal(users, got.Users) || after.Restoring != nil {
			t.Errorf("%d models, people %v", len(got.Models), got.Users)
		}
	}
}

func TestTheBackupOfAnotherClusterFitsOnlyANewOne(t *testing.T) {
	old, fresh := must(t, clusterOf("old"), place("m", one), key("ann", cluster.RoleUser)), clusterOf("new")
	b := Of(old, now, true)
	commands, _ := restore(b, fresh)
	for s, fits := range map[*cluster.State]bool{
		fresh:                       true,
		must(t, fresh, commands...): true,
		must(t, fresh, key("root", cluster.RoleAdministrator)): true,
		must(t, old, place("n", one)):                          true,
		must(t, fresh, place("m", other)):                      false,
		must(t, fresh, key("bob", cluster.RoleUser)):           false,
	} {
		if err := CheckCluster(b, s, now); (err == nil) != fits {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

func TestReadRefusesWhatIsNoWholeBackup(t *testing.T) {
	b := Of(must(t, clusterOf("old"), place("m", one), key("ann", cluster.RoleUser)), now, true)
	text := encode(t, b)
	if got, err := Read(bytes.NewReader(text)); err != nil || !cmp.Equal(b, got) {
		t.Fatalf("%v %+v", err, got)
	}
	for i := range text {
		altered := bytes.Clone(text)
		altered[i] ^= 1
		for _, bad := range [][]byte{text[:i], altered} {
			if _, err := Read(bytes.NewReader(bad)); err == nil {
				t.Errorf("accepted %s", bad)
			}
		}
	}
	if _, err := Read(rand.Reader); err == nil || !strings.Contains(err.Error(), "16 MiB") {
		t.Errorf("an endless file: %v", err)
	}
	for says, forge := range map[string]func(*api.Backup){
		"newer version":   func(b *api.Backup) { b.Format = latestFormat + 1 },
		"name twice":      func(b *api.Backup) { b.Models = append(b.Models, b.Models...) },
		"role is unknown": func(b *api.Backup) { b.Users = []cluster.UserRights{{Name: "ann", Role: "king"}} },
		"it is deleted": func(b *api.Backup) {
			b.Models = []cluster.Desired{{Name: "m", Digest: one, Replicas: 1, Deleted: &now}}
		},
	} {
		forged := b
		forge(&forged)
		forged.SHA256 = ""
		forged.SHA256 = checksum(forged)
		if _, err := Read(bytes.NewReader(encode(t, forged))); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("want %q: %v", says, err)
		}
	}
}
