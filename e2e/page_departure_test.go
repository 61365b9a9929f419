package e2e

import (
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// With OLLAMAMAX_SHOTS=DIR the test saves the dialogs.
func TestTheWebUIDrainsAndRemovesANodeWithOnlyReplicas(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	for _, verb := range []string{"Drain", "Remove"} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()

			const bandwidth = 64 << 10
			const settings = quietModels + ", bandwidth: 65536"
			studio, _ := folderMember(t, "studio", settings)
			mini, ofMini := folderMember(t, "mini", settings)
			write(t, ofMini, "coder", 2000, 1)
			write(t, ofMini, "poet", 3000, 2)

			// The script gives this model to mini when it wants a slow copy.
			later := filepath.Join(t.TempDir(), "later")
			write(t, later, "story", 36*bandwidth, 3)

			if verb == "Drain" {
				form(t, studio, mini)
			} else {
				laptop, ofLaptop := folderMember(t, "laptop", settings)
				write(t, ofLaptop, "notes", 4000, 4)
				form(t, studio, mini, laptop)
				eventually(t, "the laptop's model is known", func() bool { return len(heldBy(t, studio, "notes")) == 1 })
				laptop.kill()
			}

			browseAsOwner(t, studio, "departure.mjs", "VERB="+verb, "ENGINE="+studio.engine, "LATER="+later, "FOLDER="+ofMini)
			if holders := heldBy(t, studio, "story"); holders["studio"] == "" {
				t.Errorf("story is on %v, want it on studio", holders)
			}
		})
	}
}
