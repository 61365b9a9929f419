package incident

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestADeletedLastReplicaIsANoticeOnlyInDoubt(t *testing.T) {
	for kind, notices := range map[cluster.DeletionKind]int{cluster.ByOwner: 0, cluster.InDoubt: 1} {
		n := &cluster.Node{ID: "a", Name: "a", Deletions: []cluster.Deletion{{Name: "m:latest", Kind: kind}}}
		f := Facts{View: cluster.NewView("a", time.Time{}, []*cluster.Node{n})}
		f.Desired = map[string]cluster.Desired{"m:latest": {Digest: "d", Replicas: 1}}
		if len(f.missingReplicas(nil)) > 0 || len(f.vanished()) != notices {
			t.Errorf("%s: %d faults, %d notices", kind, len(f.missingReplicas(nil)), len(f.vanished()))
		}
	}
}
