package scenarios

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// spareReplica is a replica of the model m that the cluster has put on a node.
type spareReplica struct {
	node *clustertest.Node
	blob string // the route of one of its blobs
}

func startWithSpareReplica(t *testing.T, c *clustertest.Cluster) spareReplica {
	t.Helper()
	folder := t.TempDir()
	nodes := startWithRegistry(t, c, 2, clustertest.Only("b", func(s *clustertest.Setup) { s.Engine.Folder = folder }))
	typeAndRest(t, nodes[0], "/api/pull", `{"model":"m"}`)

	blobs, err := os.ReadDir(filepath.Join(folder, "blobs"))
	if len(blobs) == 0 {
		t.Fatalf("b has no blobs: %v", err)
	}
	return spareReplica{node: nodes[1], blob: "/api/blobs/" + strings.Replace(blobs[0].Name(), "-", ":", 1)}
}

func (r spareReplica) makeSurplus(t *testing.T) {
	t.Helper()
	expect(t, http.StatusOK, r.node.Ask("PUT", "/api/v1/models/m/placement", `{"replicas":1}`))
	time.Sleep(20 * time.Second)
}

func TestABlobThatAClientNeedNotUploadStaysForItsCreate(t *testing.T) {
	for _, method := range []string{"HEAD", "POST"} {
		t.Run(method, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				r := startWithSpareReplica(t, c)
				expect(t, http.StatusOK, r.node.Ask(method, r.blob, ""))

				r.makeSurplus(t)
				expect(t, http.StatusOK, r.node.Ask("HEAD", r.blob, ""))

				time.Sleep(75 * time.Second)
				expect(t, http.StatusNotFound, r.node.Ask("HEAD", r.blob, ""))
			})
		})
	}
}

func TestABaseModelStaysDuringALongCreate(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		r := startWithSpareReplica(t, c)
		r.node.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, Path: "/api/create"})
		create := send(t, r.node, "create", "/api/create", `{"model":"mine","from":"m","system":"A","stream":false}`)
		time.Sleep(2 * time.Minute)

		r.makeSurplus(t)
		if digestOn(r.node, "m") == "" {
			t.Error("the base model was removed")
		}
		r.node.Engine.SetFault(enginetest.Fault{})
		expect(t, http.StatusOK, create.wait())
	})
}

func TestABlobThatIsBeingRemovedIsNotOfferedToAClient(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		r := startWithSpareReplica(t, c)
		r.node.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, Path: "/api/delete"})
		r.makeSurplus(t)

		time.AfterFunc(time.Second, func() { r.node.Engine.SetFault(enginetest.Fault{}) })
		expect(t, http.StatusNotFound, r.node.Ask("HEAD", r.blob, ""))
	})
}

func TestAUsersDeletionDoesNotWaitForACreate(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		r := startWithSpareReplica(t, c)
		expect(t, http.StatusOK, r.node.Ask("HEAD", r.blob, ""))

		typeAndRest(t, c.Node("a"), "/api/delete", `{"model":"m"}`)
		expect(t, http.StatusNotFound, r.node.Ask("HEAD", r.blob, ""))
	})
}

func TestAnOutdatedReplicaDoesNotWaitForACreate(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		r := startWithSpareReplica(t, c)
		for range 10 {
			expect(t, http.StatusOK, r.node.Ask("HEAD", r.blob, ""))
			r.makeSurplus(t)
		}
		old := digestOn(r.node, "m")

		if _, err := enginetest.WriteModel(c.Registry().Dir, "m", 1<<16, 10); err != nil {
			t.Fatal(err)
		}
		typeNow(t, c.Node("a"), "/api/pull", `{"model":"m"}`)
		time.Sleep(15 * time.Second)
		if digestOn(r.node, "m") == old {
			t.Error("b still has the old version after 15 s")
		}
	})
}
