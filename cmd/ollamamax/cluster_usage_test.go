package main

import (
	"regexp"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestUsageNamesClientsWithoutAKeyAndKeepsStandardErrorEmpty(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Models("m"))
		a := nodes[0]
		newTranscript(t).run(a, "usage", 0)

		for _, n := range nodes {
			wantStatus(t, n.Generate("m", "x"), 200)
		}
		a.Restart()
		wantStatus(t, a.Generate("m", "x"), 200)
		c.AwaitSettled()

		_, table, messages := pipeThrough(t, a, "", "usage")
		for _, want := range []string{` a +- +m:latest +2 `, ` b +- +m:latest +1 `} {
			if !regexp.MustCompile(want).MatchString(table) {
				t.Errorf("got %q, want a row with %q", table, want)
			}
		}
		if messages != "" {
			t.Errorf("got %q on standard error, want nothing without a terminal", messages)
		}
	})
}
