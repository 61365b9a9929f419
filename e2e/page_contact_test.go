package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheWebUIFailsOverToALaterNodeAndNeverShowsOldDataAsCurrent opens the UI before the second node exists, and then unplugs one node
// after the other. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestTheWebUIFailsOverToALaterNodeAndNeverShowsOldDataAsCurrent(t *testing.T) {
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
	link := types("mini", "ollamamax invite owner --role administrator")
	phone := h.machines["phone"]
	phone.env = append(phone.env, "LINK="+link, "BROWSER="+chromium, "SHOTS="+os.Getenv("OLLAMAMAX_SHOTS"))
	page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node contact.mjs'")
	reaches := func(step string) {
		t.Helper()
		for !strings.Contains(page.output.String(), "step: "+step+"\n") {
			select {
			case <-page.exited: // the script has its own time limits
				t.Fatalf("the browser did not reach the step %q: %v\n%s", step, page.err, page.output)
			case <-time.After(100 * time.Millisecond):
			}
		}
	}

	reaches("open")
	serve("studio", " --join "+types("mini", "ollamamax token create"))
	reaches("joined")
	h.within(h.network, "ip link set mini down")
	reaches("moved")
	h.within(h.network, "ip link set studio down")
	reaches("lost")
	h.within(h.network, "ip link set mini up")
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s", page.err, page.output)
	}
}
