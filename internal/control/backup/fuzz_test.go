package backup

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// FuzzBackup gives its input a right checksum, as anybody can. A backup that Read accepts must restore, and then be complete.
func FuzzBackup(f *testing.F) {
	placed := place("user/m:1", one)
	placed.Place.Nodes, placed.Place.Labels = &ids{"old-attic", "old-shed"}, &map[string]string{"gpu": "yes"}
	user := key("alice", cluster.RoleOperator)
	user.CreateKey.Key.Models = []string{"m*"}
	user.CreateKey.Key.Limits = []cluster.Limit{{Of: cluster.LimitedStreams, Count: 4}}
	split, yes := place("large", other), true
	split.Place.Nodes, split.Place.Split = &ids{"old-attic"}, &yes
	for _, commands := range [][]cluster.Command{nil, {placed, user}, {split}} {
		s, err := try(clusterOf("old", "attic", "shed"), commands...)
		if err != nil {
			f.Fatal(err)
		}
		text, err := json.Marshal(Of(s, now, true))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		_, _ = Read(bytes.NewReader(text)) // it must not panic
		var b api.Backup
		if json.Unmarshal(text, &b) != nil {
			return
		}
		b.SHA256 = ""
		if b.SHA256 = checksum(b); b.SHA256 == "" {
			return
		}
		b, err := Read(bytes.NewReader(encode(t, b)))
		if err != nil {
			return
		}
		s := clusterOf("new", "attic")
		commands, result := restore(b, s, cluster.Model{Digest: one}, cluster.Model{Digest: other})
		s = must(t, s, commands...)
		again, err := Read(bytes.NewReader(encode(t, Of(s, now, true))))
		if err != nil {
			t.Fatalf("the backup of the restored cluster cannot be read: %v", err)
		}
		added := 0
		for _, item := range append(result.Models, result.Users...) {
			if item.Action == api.RestoreAdd {
				added++
			}
		}
		if have := len(again.Models) + len(again.Users); have != added {
			t.Errorf("the plan adds %d, and the cluster has %d", added, have)
		}
	})
}
