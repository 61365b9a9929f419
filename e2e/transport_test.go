package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAClusterOverQUICAlone(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	var members []*member
	for _, name := range []string{"a", "b", "c"} {
		m := fakeMember(t, name, "m", "at-"+name)
		m.quic = true
		members = append(members, m)
	}
	c := form(t, members...)
	s, _ := status(t, c[0])
	for _, n := range s.Nodes {
		if len(n.P2PAddrs) == 0 || slices.ContainsFunc(n.P2PAddrs, func(a string) bool { return !strings.Contains(a, "/quic-v1") }) {
			t.Fatalf("%s listens on %v", n.Name, n.P2PAddrs)
		}
	}
	for _, m := range c {
		for _, at := range []string{"a", "b", "c"} {
			if code, node, text := generate(t, m, "at-"+at, "x"); code != 200 || node != at {
				t.Errorf("%s asked for at-%s: %d from %s: %s", m.name, at, code, node, text)
			}
		}
	}
	loseUnderLoad(t, c, func() *member { return c[2] }, 40, "m", 8)
}

func TestMembersThatMovedFindEachOtherOnTheLocalNetwork(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	testenv.Multicast(t)
	file := filepath.Join(t.TempDir(), "mdns.yaml")
	if err := os.WriteFile(file, []byte("p2p: {mdns: true}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	open := func(m *member) *member { m.args = append(m.args, "--config", file); return m }
	a, b := open(fakeMember(t, "a", "m")), open(fakeMember(t, "b", "m"))
	stranger := open(fakeMember(t, "stranger", "m"))
	form(t, stranger)
	c := form(t, a, b)
	for _, m := range c {
		m.stop(t)
	}
	for _, m := range c {
		m.api, m.p2p = freeAddr(t), freeAddr(t)
		m.start(t) // all it knows of the other is where it was
	}
	began := time.Now()
	for _, m := range c {
		m.up(t)
	}
	c.settled(t)
	t.Logf("both had moved; settled %v after the last start", time.Since(began).Round(time.Millisecond))
	s, _ := status(t, stranger)
	id := s.Nodes[0].ID
	eventually(t, "the stranger is seen, and is no member", func() bool {
		s, ok := status(t, a)
		return ok && len(s.Nodes) == 2 && slices.ContainsFunc(s.Pending, func(p api.Stranger) bool { return p.ID == id })
	})
	if text, code := run(t, "status", "--api", a.url); code != 0 || strings.Contains(text, string(id)) || !strings.Contains(text, "\nstranger ") {
		t.Errorf("%d %s", code, text)
	}
}

// QUIC has no refusal, so this needs the default transports.
func TestAKilledNodeIsToldFromAMachineThatIsOff(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"))
	c[1].crash(t)
	eventually(t, "doctor says that b's machine is on", func() bool {
		text, _ := run(t, "doctor", "--api", c[0].url)
		return strings.Contains(text, "b: the machine is on, but OllamaMax is not running")
	})
}
