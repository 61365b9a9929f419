package e2e

import (
	"strings"
	"testing"
)

func TestThePreviousReleaseLeavesAModelOutOfFailover(t *testing.T) {
	t.Parallel()

	// The default of the harness sets models.replicas to 1, which rules out the offer.
	const settings = `mirror: "http://127.0.0.1:9"`
	studio, ofStudio := folderMember(t, "studio", settings)
	tower, ofTower := folderMember(t, "tower", settings)
	studio.executable = releaseProgram(t, previousRelease)
	write(t, ofStudio, "story", 2<<20, 1)
	write(t, ofStudio, "private", 2<<20, 2)
	write(t, ofTower, "notes", 2<<20, 3)
	form(t, studio, tower)

	out, code := run(t, "failover", "--yes", "--except", "private,notes", "--api", studio.url)
	if code != 0 || !strings.Contains(out, "Copying 1 model") {
		t.Fatalf("got status %d and\n%swant one copy", code, out)
	}
	eventually(t, "story has two replicas", func() bool { return len(heldBy(t, tower, "story")) == 2 })

	for _, model := range []string{"private", "notes"} {
		if holders := heldBy(t, tower, model); len(holders) != 1 {
			t.Errorf("got %s on %v, want it on one node", model, holders)
		}
	}
}
