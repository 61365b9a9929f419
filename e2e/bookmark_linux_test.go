package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestABookmarkOutlivesTheInvitingNode invites a phone on desk, closes its browser, unplugs desk, and opens the bookmark.
// The phone can always find ollamamax.local. Of its addresses, that of desk comes first.
func TestABookmarkOutlivesTheInvitingNode(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	for name, c := range map[string]struct{ flags, want string }{
		"at the node that stays on": {"", "10.11.43.2"},
		"at the cluster's name":     {" --address http://ollamamax.local:11435", "ollamamax.local"},
	} {
		t.Run(name, func(t *testing.T) {
			chromium, npm := browser(t), newNPMClients(t)
			h := newHome(t, "desk", "nas", "phone")
			on := func(machine, command string) string {
				text, err := h.types(h.machines[machine], command)
				if err != nil {
					t.Fatalf("%s: %v\n%s", command, err, text)
				}
				return strings.TrimSpace(text)
			}
			serve := func(machine, flags string) {
				h.background(h.machines[machine], fakeBinary+" -listen 127.0.0.1:11434 -model story")
				on(machine, "ollamamax serve --listen :11435"+flags)
			}

			serve("desk", "")
			patiently(t, "the name is announced", func() bool {
				return strings.Contains(h.machines["desk"].serves.output.String(), "can reach the cluster as")
			})
			serve("nas", " --join "+on("desk", "ollamamax token create"))
			if c.want != "ollamamax.local" { // otherwise the name alone must do
				on("desk", "ollamamax config set --node nas node.always_on true")
				patiently(t, "the NAS stays on", func() bool { return strings.Contains(on("desk", "ollamamax nodes --json"), "stays_on") })
			}

			phone := h.machines["phone"]
			on("phone", "echo nameserver 127.0.0.1 >resolv.conf && mount --bind resolv.conf /etc/resolv.conf")
			link := invitationLink.FindString(on("desk", "ollamamax invite phone"+c.flags))
			phone.env = append(phone.env, "LINK="+link, "BROWSER="+chromium, "WANT="+c.want)
			page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node bookmark.mjs'")
			page.needs(t, 0)
			h.within(h.network, "ip link set desk down")
			if err := os.WriteFile(filepath.Join(phone.home, "unplugged"), nil, 0o644); err != nil {
				t.Fatal(err)
			}
			if <-page.exited; page.err != nil {
				t.Fatalf("%v\n%s", page.err, page.output)
			}
			t.Log(page.output)
		})
	}
}
