package e2e

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestASplitModelSurvivesARollingUpgrade has the head node and its worker run different releases, in both directions.
func TestASplitModelSurvivesARollingUpgrade(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	old := releaseProgram(t, previousRelease)
	c := splitClusterWith(t, old, bigModel, smallBatches, 2, smallMachine(threeLayers, sevenLayers, quietModels))
	head, worker := c.testCluster[0], c.testCluster[1]
	c.split(t)
	c.expectWhole(t, "before the upgrade")

	for _, step := range []struct {
		name    string
		node    *member
		program string
	}{
		// A node can go back only until all are upgraded.
		{name: "an old head node and a new worker", node: worker},
		{name: "both old again", node: worker, program: old},
		{name: "a new head node and an old worker", node: head},
		{name: "both new", node: worker},
	} {
		step.node.stop(t)
		step.node.executable = step.program
		step.node.start(t)
		step.node.up(t)
		c.settled(t)
		c.expectWhole(t, step.name)
		c.split(t) // the head node sends its plan to the worker, which prints it
	}
}

// expectWhole waits until the split model responds, and then expects the text of the whole model through each node.
func (c *splitCluster) expectWhole(t *testing.T, when string) {
	t.Helper()
	for _, entry := range c.testCluster {
		var text, problem string
		eventually(t, when+": the split model responds through "+entry.name, func() bool {
			text, problem, _ = c.read(t, entry, nil)
			return problem == ""
		})
		if text != c.whole {
			t.Errorf("%s, through %s: %q\nwhole: %q", when, entry.name, text, c.whole)
		}
	}
	if workers := names(c.parts(t)); workers != "b" {
		t.Errorf("%s: the workers are %q", when, workers)
	}
}
