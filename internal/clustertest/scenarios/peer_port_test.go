package scenarios

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func foundsItsOwn(s *clustertest.Setup) { s.Alone = true }

func issueToken(t *testing.T, n *clustertest.Node) string {
	t.Helper()
	created := n.Ask("POST", "/api/v1/tokens", "{}")
	expect(t, 201, created)
	return gjson.Get(created.Body, "token").Str
}

// wantPeerPort checks whether a node accepts connections on port 11436 of its network address.
func wantPeerPort(t *testing.T, n *clustertest.Node, wantOpen bool) {
	t.Helper()
	conn, err := n.Host.Dial(t.Context(), "tcp", net.JoinHostPort(n.Host.IP().String(), "11436"))
	if err == nil {
		conn.Close()
	}
	if isOpen := err == nil; isOpen != wantOpen {
		t.Errorf("port 11436 of %s is open: %v, want %v", n.Name, isOpen, wantOpen)
	}
}

func TestALoneNodeOpensThePeerPortOnlyForAToken(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add(exposedOnNetwork)
		wantPeerPort(t, a, false)

		issueToken(t, a)
		wantPeerPort(t, a, true)
		a.Restart()
		wantPeerPort(t, a, true)

		time.Sleep(time.Hour)
		a.Restart()
		wantPeerPort(t, a, false)
	})
}

func TestTwoLoneNodesJoinWithoutARestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add(foundsItsOwn)
		expect(t, 204, b.Ask("POST", "/api/v1/cluster/join", `{"token":"`+issueToken(t, a)+`"}`))
		for _, n := range []*clustertest.Node{a, b} {
			if !a.State().HasAddr(n.Host.IP()) {
				t.Errorf("the members are %v, want %s with its address", a.State().Members, n.Name)
			}
		}

		for _, n := range []*clustertest.Node{a, b} {
			n.Restart()
			wantPeerPort(t, n, true)
		}
		c.AwaitSettled()
	})
}

func TestALoneNodeOpensThePeerPortIfItsSettingsNameIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(func(s *clustertest.Setup) { s.Config.Sources = map[string]string{"p2p.listen": "file"} })
		wantPeerPort(t, n, true)
	})
}

func TestTokenCreateSaysWhatToDoIfThePeerPortIsTaken(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.New()
		taken, err := n.Host.Listen("tcp", ":11436")
		if err != nil {
			t.Fatal(err)
		}
		n.Start()

		refused := n.Ask("POST", "/api/v1/tokens", "{}")
		if refused.Status != 409 || !strings.Contains(refused.Body, "11436") || !strings.Contains(refused.Body, "p2p.listen") {
			t.Errorf("got %v, want a refusal that names the port and the setting", refused)
		}
		if tokens := n.State().Tokens; len(tokens) != 0 {
			t.Errorf("got the tokens %v, want none", tokens)
		}

		taken.Close()
		c.Add()
		c.AwaitSettled()
	})
}
