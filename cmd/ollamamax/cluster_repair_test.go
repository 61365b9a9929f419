package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// startWithPatchedOriginal starts two nodes. The first has a replica of m, and the second its original, with patched weights.
func startWithPatchedOriginal(t *testing.T, c *clustertest.Cluster) (a, b *clustertest.Node, isPatched func() bool) {
	if _, err := enginetest.WriteModel(c.Registry().Dir, "m", 64<<10, 1); err != nil {
		t.Fatal(err)
	}
	nodes := c.Start(2, func(s *clustertest.Setup) {
		s.Config.Models.Mirror = c.Registry().URL
		s.Config.Models.RepairAfter = 10 * time.Second
		s.Config.Models.CheckEvery = time.Minute
		s.Engine.Folder = t.TempDir()
	})
	a, b = nodes[0], nodes[1]
	wantStatus(t, b.Ask("POST", "/api/pull", `{"model":"m"}`), http.StatusOK, "success")
	c.Await("both have the model", func() bool { return len(a.View().Replicas("m:latest")) == 2 })

	const patch = "patched"
	files, _ := filepath.Glob(filepath.Join(b.Config.Engine.ModelsDir, "blobs", "sha256-*"))
	for _, file := range files {
		if data, _ := os.ReadFile(file); len(data) >= 64<<10 {
			copy(data[len(data)-len(patch):], patch)
			if err := os.WriteFile(file, data, 0o644); err != nil {
				t.Fatal(err)
			}
			return a, b, func() bool {
				data, _ := os.ReadFile(file)
				return strings.HasSuffix(string(data), patch)
			}
		}
	}
	t.Fatalf("got the files %q, want the weights", files)
	return nil, nil, nil
}

func TestAPatchedOriginalIsLeftAloneQuietlyUntilItIsRepaired(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a, b, isPatched := startWithPatchedOriginal(t, c)
		time.Sleep(5 * time.Minute)

		tr.run(a, "models", 0)
		tr.run(a, "faults", 0)
		const advice = "`ollamamax repair m` on b"
		if _, findings := askNode(t, a, "doctor"); !strings.Contains(findings, advice) {
			t.Errorf("got from doctor:\n%s\nwant %s", findings, advice)
		}
		if log := c.Log(); strings.Contains(log, "cannot fetch") || strings.Contains(log, "cannot replace") {
			t.Errorf("got the log:\n%s\nwant no attempt at a repair", log)
		}

		wantStatus(t, b.Ask("POST", "/api/pull", `{"model":"m"}`), http.StatusOK, "success", "ollamamax repair m")
		tr.run(a, "repair m", 0)
		if !isPatched() {
			t.Fatal("the patch is gone, want it kept until a repair on its machine")
		}

		a.Kill() // a repair needs no quorum
		tr.run(b, "repair m", 0)
		tr.mask(`\(offline\)`, "") // b may not have noticed yet that a is gone
		tr.run(b, "models", 0)
		if isPatched() {
			t.Error("the patch is still there, want an intact original")
		}
		command(t, b, "audit", 0, "repair m")
	})
}

func TestARepairRefusesBadInputAndChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		_, b, isPatched := startWithPatchedOriginal(t, c)

		tr.run(b, "repair", 2)
		tr.run(b, "repair m m", 2)
		tr.run(b, "repair other", 1)
		tr.run(b, "repair m:1:2:3?", 1)

		unaddressed := b.Ask("POST", "/api/v1/models/m/repair", "", "Authorization", "Bearer "+b.Secret(), cluster.UnaddressedHeader, "1")
		tr.response("a repair that is sent to the cluster's name", unaddressed, http.StatusConflict)

		b.StopEngine()
		c.Await("b knows that its Ollama is down", func() bool { return b.View().SelfNode().Engine.Condition == cluster.EngineDown })
		tr.run(b, "repair m", 1)
		if !isPatched() {
			t.Error("the patch is gone, want it kept")
		}
	})
}

func TestModelsMarksOriginalsInShortAndLongLists(t *testing.T) {
	m := api.Model{Replicas: []api.Replica{{Node: "pc", AddedByUser: true, Loaded: true}, {Node: "mini", Damaged: true}}}
	short := replicasSummary(m)
	m.Replicas = append(m.Replicas, make([]api.Replica, 28)...)
	wantOutput(t, "replicas-summary", short+"\n"+replicasSummary(m)+"\n")
}
