package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestUsersTakeTurnsInOneBrowser accepts invitations and signs out on a phone, also while the node that serves the page is unplugged.
func TestUsersTakeTurnsInOneBrowser(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	h := newHome(t, "mini", "studio", "phone")
	types := func(name, command string) string {
		t.Helper()
		text, err := h.types(h.machines[name], command)
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, text)
		}
		return strings.TrimSpace(text)
	}
	serve := func(name, flags string) {
		t.Helper()
		h.background(h.machines[name], fakeBinary+" -listen 127.0.0.1:11434 -model story")
		types(name, "ollamamax serve --listen :11435"+flags)
	}
	serve("mini", "")
	serve("studio", " --join "+types("mini", "ollamamax token create"))

	phone := h.machines["phone"]
	phone.env = append(phone.env, "BROWSER="+chromium, "MINI=http://10.11.43.1:11435", "STUDIO=http://10.11.43.2:11435",
		"ADMIN="+types("mini", "ollamamax key create --name admin --role admin 2>/dev/null"))
	page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node sign-out.mjs'")

	for _, link := range []string{"down", "up"} {
		for !strings.Contains(page.output.String(), "step: mini "+link+"\n") {
			select {
			case <-page.exited: // the script has its own time limits
				t.Fatalf("got %v, want the browser to ask for mini's link to be %s:\n%s", page.err, link, page.output)
			case <-time.After(100 * time.Millisecond):
			}
		}
		h.within(h.network, "ip link set mini "+link)
	}
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s", page.err, page.output)
	}
}
