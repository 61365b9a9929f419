package datadir_test

import (
	"archive/tar"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// startWithReplica starts two nodes. The first has pulled m, and the second has its managed replica.
func startWithReplica(t *testing.T, c *clustertest.Cluster) []*clustertest.Node {
	if _, err := enginetest.WriteModel(c.Registry().Dir, "m", 1<<20, 1); err != nil {
		t.Fatal(err)
	}
	nodes := c.Start(2, clustertest.Models(), func(s *clustertest.Setup) {
		s.Config.Models.Mirror = c.Registry().URL
		s.Engine.Folder = t.TempDir()
	})
	post(t, nodes[0], "/api/pull", `{"model":"m","stream":false}`)
	c.Await("a managed replica", func() bool { return hasManagedReplica(nodes[1]) })
	return nodes
}

func post(t *testing.T, n *clustertest.Node, path, body string) {
	t.Helper()
	if r := n.Ask("POST", path, body); r.Status/100 != 2 {
		t.Fatalf("%s: got %d %s (%v), want success", path, r.Status, r.Body, r.Err)
	}
}

func hasManagedReplica(n *clustertest.Node) bool {
	m, _ := n.View().SelfNode().Model("m:latest")
	return m.Placed
}

func TestTheTableKnowsEachFileOfARunningNode(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startWithReplica(t, c)
		check := func(when string) {
			for _, n := range nodes {
				if name := datadir.Foreign(n.Config.Node.DataDir); name != "" {
					t.Errorf("%s: node %s has written %s, want an entry for it in files.go", when, n.Name, name)
				}
			}
		}

		for _, n := range nodes {
			post(t, n, "/api/generate", `{"model":"m","prompt":"Hi","stream":false}`)
			post(t, n, "/api/show", `{"model":"m"}`)
		}
		post(t, nodes[0], "/api/copy", `{"source":"m","destination":"copy"}`)
		post(t, nodes[0], "/api/v1/keys", `{"user":"alice"}`)
		post(t, nodes[0], "/api/v1/nodes/a/reserve", `{"for":"1h"}`)

		// A failure leaves incidents, and some files are saved only from time to time.
		nodes[1].Kill()
		time.Sleep(2 * time.Minute)
		nodes[1].Start()
		time.Sleep(15 * time.Minute)
		check("while it runs")

		for _, n := range nodes {
			n.Stop()
		}
		check("after its stop")
	})
}

func TestTheTableKnowsEachFileOfEachRelease(t *testing.T) {
	archives, err := filepath.Glob("../../e2e/testdata/releases/*/data.tar.gz")
	if len(archives) == 0 {
		t.Fatalf("got no data of releases: %v", err)
	}

	known := append(datadir.Files(), "models", "")
	for _, archive := range archives {
		for _, path := range namesIn(t, archive) {
			_, inNode, _ := strings.Cut(strings.TrimPrefix(path, "./"), "/")
			if name, _, _ := strings.Cut(inNode, "/"); !slices.Contains(known, name) {
				t.Errorf("%s has %s, want an entry for it in files.go", archive, path)
			}
		}
	}
}

func namesIn(t *testing.T, archive string) (names []string) {
	file, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	unpacked, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}

	for files := tar.NewReader(unpacked); ; {
		header, err := files.Next()
		if err == io.EOF {
			return names
		}
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, header.Name)
	}
}

func TestAManagedReplicaStaysOneWhenItsNodeMoves(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithReplica(t, c)[1]
		id := n.ID()
		n.Stop()

		to := t.TempDir()
		if _, err := datadir.TakeOver(n.Config.Node.DataDir, to); err != nil {
			t.Fatal(err)
		}
		n.Config.Node.DataDir = to
		n.Start()
		c.Await("the same node has its managed replica", func() bool { return n.ID() == id && hasManagedReplica(n) })
	})
}
