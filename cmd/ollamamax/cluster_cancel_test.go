package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestACopyThatTheConfigurationAskedForIsCancelledForGood(t *testing.T) {
	planID := func(t *testing.T, n *clustertest.Node) string {
		for line := range strings.Lines(command(t, n, "plans", 0)) {
			if strings.Contains(line, "running") {
				return strings.Fields(line)[0]
			}
		}
		t.Fatal("got no running plan, want the copy")
		return ""
	}

	for name, line := range map[string]func(*testing.T, *clustertest.Node) string{
		"cancel":       func(*testing.T, *clustertest.Node) string { return "cancel big" },
		"plans cancel": func(t *testing.T, n *clustertest.Node) string { return "plans cancel " + planID(t, n) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				tr := newTranscript(t)
				// The plan's id and the node that receives the copy vary.
				tr.mask(`\b[0-9a-f]{8}\b`, "PLAN-ID")
				tr.mask(`(to|--also) [abc]\b`, "$1 NODE")

				registry := c.Registry()
				if _, err := registry.Add("big", make([]byte, 8<<20), []byte("{}")); err != nil {
					t.Fatal(err)
				}
				nodes := c.Start(3, func(s *clustertest.Setup) {
					s.Config.Models.Mirror = registry.URL
					s.Config.Models.Bandwidth = 100_000
					s.Engine.Folder = t.TempDir()
				})
				if _, err := nodes[0].API().Do(t.Context(), "POST", "/api/v1/models/big/download", struct{}{}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(20 * time.Second)

				tr.run(nodes[1], line(t, nodes[1]), 0)
				time.Sleep(5 * time.Minute)
				tr.run(nodes[2], "cancel big", 0)
				tr.run(nodes[2], "cancel absent", 1)
			})
		})
	}
}
