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
		a, b, isPatched := startWithPatchedOriginal(t, c)
		time.Sleep(5 * time.Minute)

		const advice = "`ollamamax repair m` on b"
		command(t, a, "models", 0, "a b(original)(changed)")
		faults := command(t, a, "faults", 0, "on b have changed", "may have edited", advice)
		if _, findings := askNode(t, a, "doctor"); !strings.Contains(findings, advice) {
			t.Errorf("got from doctor:\n%s\nwant %s", findings, advice)
		}
		log := c.Log()
		if strings.Contains(faults, "too few") || strings.Contains(log, "cannot fetch") || strings.Contains(log, "cannot replace") {
			t.Errorf("got the faults:\n%s\nand the log:\n%s\nwant no attempt at a repair", faults, log)
		}

		wantStatus(t, b.Ask("POST", "/api/pull", `{"model":"m"}`), http.StatusOK, "success", "ollamamax repair m")
		command(t, a, "repair m", 0, "the files of m on a are intact")
		if !isPatched() {
			t.Fatal("the patch is gone, want it kept until a repair on its machine")
		}

		a.Kill() // a repair needs no quorum
		command(t, b, "repair m", 0, "restored 1 of the files of m on b")
		if models := command(t, b, "models", 0, "b(original)"); isPatched() || strings.Contains(models, "changed") {
			t.Errorf("got %s, want an intact original", models)
		}
		command(t, b, "audit", 0, "repair m")
	})
}

func TestARepairRefusesBadInputAndChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		_, b, isPatched := startWithPatchedOriginal(t, c)

		command(t, b, "repair", 2, "one MODEL")
		command(t, b, "repair m m", 2, "one MODEL")
		command(t, b, "repair other", 1, "b has no model other")
		command(t, b, "repair m:1:2:3?", 1, "not a valid model name")

		unaddressed := b.Ask("POST", "/api/v1/models/m/repair", "", "Authorization", "Bearer "+b.Secret(), cluster.UnaddressedHeader, "1")
		wantStatus(t, unaddressed, http.StatusConflict, "whole cluster")

		b.StopEngine()
		c.Await("b knows that its Ollama is down", func() bool { return b.View().SelfNode().Engine.Condition == cluster.EngineDown })
		command(t, b, "repair m", 1, "no running Ollama")
		if !isPatched() {
			t.Error("the patch is gone, want it kept")
		}
	})
}

func TestModelsMarksOriginalsInShortAndLongLists(t *testing.T) {
	m := api.Model{Replicas: []api.Replica{{Node: "pc", AddedByUser: true, Loaded: true}, {Node: "mini", Damaged: true}}}
	if got, want := replicasSummary(m), "pc*(original) mini(corrupted)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	m.Replicas = append(m.Replicas, make([]api.Replica, 28)...)
	if got, want := replicasSummary(m), "30 (1 corrupted, 1 loaded, 1 original)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
