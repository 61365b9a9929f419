package e2e

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestAnInvitationHasTheClustersNameOnlyIfTheAdminChoosesIt invites users with the command, and in a browser on the node's LAN.
func TestAnInvitationHasTheClustersNameOnlyIfTheAdminChoosesIt(t *testing.T) {
	testenv.Tier(t, "browser")
	chromium, npm := browser(t), newNPMClients(t)
	h := newHome(t, "desk", "laptop")
	desk, laptop := h.machines["desk"], h.machines["laptop"]
	onDesk := func(command string) string {
		text, err := h.types(desk, command)
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, text)
		}
		return strings.TrimSpace(text)
	}
	h.background(desk, fakeBinary+" -listen 127.0.0.1:11434 -model story")
	onDesk("ollamamax serve --listen :11435")

	const node = "http://10.11.43.1:11435"
	if link := invitationLink.FindString(onDesk("ollamamax invite phone")); !strings.HasPrefix(link, node+"/") {
		t.Errorf("got the link %q, want one at %s", link, node)
	}

	key := onDesk("ollamamax key create maya --role admin 2>/dev/null")
	laptop.env = append(laptop.env, "NODE="+node, "KEY="+key, "BROWSER="+chromium)
	page := h.background(laptop, "sh -c 'cd "+npm.dir+" && exec node invitation-address.mjs'")
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s", page.err, page.output)
	}
}
