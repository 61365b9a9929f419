package e2e

import (
	"strings"
	"testing"
)

// The PC has the models. Only one of the two nodes is upgraded from 0.9.0, and the offer is accepted there.
func TestTheOfferOfFailoverWorksBesideAnOlderNode(t *testing.T) {
	t.Parallel()
	const release, warning = "1d6b3a3", "pc runs an older version"

	atOnce(t, map[string]func(*testing.T){
		"older target and leader": func(t *testing.T) {
			h := newMixedHome(t, release, "mine")
			h.pc.stop(t)
			h.pc.executable = ""
			h.startPC()

			if text, code := run(t, "failover", "--yes", "--api", h.server.url); code != 1 || !strings.Contains(text, "older version") {
				t.Errorf("on the older node: got status %d and %q, want the advice to upgrade it", code, text)
			}
			if text := h.acceptsFailover(h.pc); strings.Contains(text, warning) {
				t.Errorf("got %q, want no warning", text)
			}
		},
		"older source": func(t *testing.T) {
			h := newMixedHome(t, release, "mine")
			h.server.stop(t)
			h.server.executable = ""
			h.server.start(t)
			testCluster{h.server, h.pc}.settled(t)

			if text := h.acceptsFailover(h.server); !strings.Contains(text, warning) {
				t.Errorf("got %q, want %q", text, warning)
			}

			// This is what the warning advises.
			h.command(h.pc, "rm", "mine:on")
			eventually(t, "the copy is deleted too", func() bool { return len(heldBy(t, h.server, "mine:on")) == 0 })
		},
	})
}

// acceptsFailover agrees to the offer of a node, waits for the copies, and returns what the command has printed.
func (h *mixedHome) acceptsFailover(entry *member) string {
	t := h.t
	patiently(t, "both models are on offer", func() bool {
		text, _ := run(t, "failover", "--api", entry.url)
		return strings.Count(text, "from pc to server") == 2
	})
	text, code := run(t, "failover", "--yes", "--api", entry.url)
	if code != 0 {
		t.Fatalf("got status %d, want 0: %s", code, text)
	}

	for _, name := range withBothTags("mine") {
		eventually(t, "the server has "+name, func() bool { return len(heldBy(t, h.server, name)) == 2 })
	}
	return text
}
