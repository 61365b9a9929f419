package setup

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/firewall"
)

func TestTheFirewallsPortsFollowTheSettings(t *testing.T) {
	const nodes = "TCP/11436 UDP/11436 UDP/5353 "
	for name, tc := range map[string]struct{ settings, rules, exposed string }{
		"the defaults": {"", nodes + "TCP/11435 TCP/11434/keyless", ""},
		"exposed":      {"api: {listen: ':80', take_port: '0.0.0.0:11434'}", nodes + "TCP/80 TCP/11434/keyless", "TCP/80 TCP/11434/keyless"},
		"a local port": {"api: {take_port: '127.0.0.1:11434'}", nodes + "TCP/11435 TCP/11434/keyless", ""},
		"open":         {"api: {listen: ':11434'}\naccess: {mode: open}", nodes + "TCP/11434/keyless", "TCP/11434/keyless"},
		"trusted":      {"access: {mode: trusted}", nodes + "TCP/11435/keyless TCP/11434/keyless", ""},
		"other listeners": {
			"p2p: {mdns: false, listen: [/ip4/127.0.0.1/tcp/1, /ip4/0.0.0.0/tcp/0, '/ip6/::/udp/2/quic-v1']}",
			"UDP/2 TCP/11435 TCP/11434/keyless", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, err := config.Parse("config.yaml", []byte(tc.settings))
			if err != nil {
				t.Fatal(err)
			}
			if got, want := fmt.Sprint(firewallPorts(cfg), ExposedPorts(cfg)), "["+tc.rules+"] ["+tc.exposed+"]"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestARefusedPromptIsNoErrorAndAFailureIsShown(t *testing.T) {
	if got := missingRulesNote(firewall.ErrRefused); !strings.Contains(got, "later, run `ollamamax install`.") {
		t.Errorf("a refusal: got %q, want the command that asks again", got)
	}
	if got := missingRulesNote(errors.New("the cause")); !strings.Contains(got, "the cause") {
		t.Errorf("a failure: got %q, want its cause", got)
	}
}
