package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/connect"
)

// removeEntryNode removes node a from the cluster, and leaves it running.
func (l *laptop) removeEntryNode() {
	l.t.Helper()
	if _, err := l.c.Node("b").API().Do(l.t.Context(), "DELETE", "/api/v1/nodes/a?force=true", nil); err != nil {
		l.t.Fatal(err)
	}
}

func (l *laptop) wantChatWithout(n *clustertest.Node) {
	l.t.Helper()
	before := n.Engine.Stats().Requests
	l.want(200, "done", "/api/chat", laptopChat)
	if n.Engine.Stats().Requests != before {
		l.t.Errorf("%s got the prompt", n.Name)
	}
}

func TestConnectLeavesARemovedNode(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		stop := l.connect()
		l.want(200, `"entry":"a"`, "/readyz", "")
		l.removeEntryNode()
		time.Sleep(35 * time.Second)
		l.wantChatWithout(c.Node("a"))
		stop()
		defer l.connect()()
		l.wantChatWithout(c.Node("a"))
		l.want(200, `"nodes":2`, "/readyz", "")

		l.cfg.DataDir = t.TempDir()
		if _, err := connect.Open(t.Context(), l.cfg); err == nil || !strings.Contains(err.Error(), "no longer a member") {
			t.Errorf("a first connection to the removed node: %v", err)
		}
	})
}

func TestConnectFailsOverWhenANodeThatHasLeftRefusesItsKey(t *testing.T) {
	t.Parallel()
	for name, isRunning := range map[string]bool{"while it runs": true, "at its next start": false} {
		t.Run(name, func(t *testing.T) {
			withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
				stop := l.connect()
				l.want(200, `"entry":"a"`, "/readyz", "")
				if !isRunning {
					stop()
				}

				// With a key of its own, the node is ready again.
				a := c.Node("a")
				expect(t, 204, a.Ask("POST", "/api/v1/cluster/leave?force=true", ""))
				issueKey(t, a, "owner")

				if !isRunning {
					stop = l.connect()
				}
				defer stop()
				l.wantChatWithout(a)
			})
		})
	}
}

func TestConnectWaitsForTheClusterIfOnlyARemovedNodeResponds(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		restricted := api.KeyRequest{User: "child", Models: []string{"m"}}
		if err := c.Node("a").API().Call(t.Context(), "POST", "/api/v1/keys", restricted, &l.key); err != nil {
			t.Fatal(err)
		}
		l.cfg.Key = l.key.Key
		defer l.connect()()
		l.want(200, `"entry":"a"`, "/readyz", "")
		l.removeEntryNode()
		time.Sleep(5 * time.Second)
		c.Node("b").Stop()
		c.Node("c").Stop()
		time.Sleep(30 * time.Second)
		l.want(503, "no longer a member", "/api/chat", laptopChat)
		c.Node("c").Start()
		l.wantChatWithout(c.Node("a"))
	})
}

func TestConnectKeepsItsNodesIfOneHasLostTheClusterState(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		l.connect()()
		a := c.Node("a")
		var health api.Health
		if err := a.API().Get(t.Context(), "/api/v1/health", &health); err != nil {
			t.Fatal(err)
		}
		a.Stop()
		c.Serve(a.Host, ":11435", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"node_id":%q,"nodes":[{"id":%[1]q,"name":"a","state":"active"}]}`, health.NodeID)
		}))
		defer l.connect()()
		l.want(200, `"nodes":3`, "/readyz", "")
	})
}
