package e2e

import (
	"testing"
	"time"
)

// The renamed node has its name from --name, and the leader runs 0.5.0.
func TestARenameLastsBesideANodeThatCannotBeRenamed(t *testing.T) {
	t.Parallel()
	old, current := tuned(t, "old", ""), tuned(t, "current", "")
	old.executable = releaseProgram(t, "7a7be8a")
	form(t, old, current)
	current.expect(t, 0, `"leader":"old"`, "status", "--json")

	current.expect(t, 0, "", "config", "set", "schedule.weights.old", "2")
	current.expect(t, 1, "old runs an older version", "rename", "old", "studio")
	current.expect(t, 1, "schedule.weights.studio", "config", "unset", "schedule.weights.studio")
	old.expect(t, 1, "older version", "rename", "current", "tower")

	current.expect(t, 0, "renamed current to tower", "rename", "current", "tower")
	boot := nodeOf(t, old, "tower").Boot
	current.stop(t)
	current.start(t)
	eventually(t, "tower is back", func() bool { return nodeOf(t, old, "tower").Boot > boot })
	time.Sleep(5 * time.Second) // a node announces its name within this time
	old.expect(t, 0, "tower", "nodes")
}
