package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestALaptopFailsOverThroughAVPN opens the web UI and runs connect at home. Then the laptop leaves for a network in which a stranger
// has the nodes' LAN addresses, and its entry node loses power.
func TestALaptopFailsOverThroughAVPN(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	names := []string{"desk", "nas", "laptop"}
	h := newHome(t, names...)
	on := func(machine, command string) string {
		t.Helper()
		text, err := h.types(h.machines[machine], command)
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, text)
		}
		return strings.TrimSpace(text)
	}

	h.within(h.network, "ip link add vpn up type bridge")
	for i, name := range names {
		pid := h.machines[name].pid
		h.within(h.network, fmt.Sprintf("ip link add vpn-%s up master vpn type veth peer name tailscale0 netns %s", name, pid))
		h.within(pid, fmt.Sprintf("ip address add 100.101.7.%d/24 dev tailscale0 && ip link set tailscale0 multicast off up", i+1))
	}

	for _, name := range names[:2] {
		h.background(h.machines[name], fakeBinary+" -listen 127.0.0.1:11434 -model story")
	}
	on("desk", "ollamamax serve --listen :11435")
	on("nas", "ollamamax serve --listen :11435 --join "+on("desk", "ollamamax token create"))
	patiently(t, "desk knows the VPN address of nas", func() bool {
		return strings.Contains(on("desk", "ollamamax nodes --json"), "100.101.7.2:11435")
	})

	laptop := h.machines["laptop"]
	link := invitationLink.FindString(on("desk", "ollamamax invite owner --role administrator --address http://desk.tail1234.ts.net:11435"))
	laptop.env = append(laptop.env, "LINK="+link, "BROWSER="+chromium, "OLLAMAMAX_SHOTS="+os.Getenv("OLLAMAMAX_SHOTS"))
	connect := h.background(laptop, "ollamamax connect '"+invitationLink.FindString(on("desk", "ollamamax invite laptop"))+"'")
	patiently(t, "connect has started", func() bool { return strings.Contains(connect.output.String(), "connected to") })
	page := h.background(laptop, "sh -c 'cd "+npm.dir+" && exec node vpn.mjs'")
	page.needs(t, 0)

	// The script plays the stranger.
	h.within(h.network, "ip link set desk down && ip link set vpn-desk down")
	h.within(laptop.pid, "ip link del eth0 && ip address add 10.11.43.1/32 dev lo && ip address add 10.11.43.2/32 dev lo")
	if err := os.WriteFile(filepath.Join(laptop.home, "away"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s\n%s", page.err, page.output, connect.output)
	}
}
