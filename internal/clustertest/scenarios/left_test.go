package scenarios

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/member"
)

func exposedOnNetwork(s *clustertest.Setup) { s.Config.API.Listen = ":11435" }

func issueKey(t *testing.T, n *clustertest.Node, user string) string {
	t.Helper()
	created := n.Ask("POST", "/api/v1/keys", `{"user":"`+user+`","role":"operator"}`)
	expect(t, 201, created)
	return gjson.Get(created.Body, "key").Str
}

// wantStatusFromLAN checks the status that another device gets for a node's list of models, with a key or a session.
func wantStatusFromLAN(t *testing.T, c *clustertest.Cluster, n *clustertest.Node, credential string, want int) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), "GET", n.URLFromOutside()+"/api/tags", nil)
	if err != nil {
		t.Fatal(err)
	}
	if credential != "" {
		request.Header.Set("Authorization", "Bearer "+credential)
	}

	response, err := c.HTTPFrom(c.Node("a").Host).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != want {
		t.Errorf("%s responds to the credential %.8q with status %d, want %d", n.Name, credential, response.StatusCode, want)
	}
}

func awaitOwnCluster(c *clustertest.Cluster, n *clustertest.Node, within time.Duration) {
	c.AwaitWithin(within, n.Name+" to have a cluster of its own", func() bool {
		return n.View().SelfNode().Left != "" && n.State().Founded()
	})
}

func TestANodeThatIsNoLongerAMemberBecomesAClusterOfOne(t *testing.T) {
	t.Parallel()
	for name, takeOut := range map[string]func(t *testing.T, c *clustertest.Cluster, a, b *clustertest.Node){
		"it leaves": func(t *testing.T, _ *clustertest.Cluster, _, b *clustertest.Node) {
			expect(t, 204, b.Ask("POST", "/api/v1/cluster/leave", ""))
		},
		"it removes itself": func(t *testing.T, _ *clustertest.Cluster, _, b *clustertest.Node) {
			expect(t, 204, b.Ask("DELETE", "/api/v1/nodes/b", ""))
		},
		"it is removed": func(t *testing.T, c *clustertest.Cluster, a, b *clustertest.Node) {
			expect(t, 204, a.Ask("DELETE", "/api/v1/nodes/b", ""))
			awaitOwnCluster(c, b, 10*time.Second)
		},
		"it is removed while it is off, and the other node restarts alone": func(t *testing.T, c *clustertest.Cluster, a, b *clustertest.Node) {
			b.Stop()
			expect(t, 204, a.Ask("DELETE", "/api/v1/nodes/b", ""))
			a.Restart()
			time.Sleep(5 * time.Minute)
			b.Start()
			awaitOwnCluster(c, b, 10*time.Second)
		},
		"an earlier release has recorded its removal": func(t *testing.T, _ *clustertest.Cluster, a, b *clustertest.Node) {
			b.Stop()
			expect(t, 204, a.Ask("DELETE", "/api/v1/nodes/b", ""))
			file := filepath.Join(b.Config.Node.DataDir, member.File)
			text, _ := os.ReadFile(file)
			text = bytes.Replace(text, []byte("{"), []byte(`{"removed":"removed by an operator",`), 1)
			if err := os.WriteFile(file, text, 0o600); err != nil {
				t.Fatal(err)
			}
			b.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, exposedOnNetwork)
				a, b := nodes[0], nodes[1]
				oldKey := issueKey(t, a, "flatmate")
				var session api.Session
				if err := b.APIFrom(a.Host, oldKey).Call(t.Context(), "POST", "/api/v1/auth/login", nil, &session); err != nil {
					t.Fatal(err)
				}
				wantStatusFromLAN(t, c, b, session.Token, 200)

				expect(t, 200, a.Ask("PATCH", "/api/v1/cluster/config", `{"name":"schedule.aliases.gpt-4o","value":"m"}`))
				expect(t, 200, a.Ask("PATCH", "/api/v1/cluster/config", `{"name":"fault.webhook","value":"http://hook.test"}`))
				expect(t, 200, a.Ask("PATCH", "/api/v1/cluster/config", `{"node":"b","name":"node.labels.room","value":"attic"}`))

				takeOut(t, c, a, b)
				checkClusterOfOne(t, c, b, oldKey, session.Token)
				wantStatusFromLAN(t, c, a, oldKey, 200)

				expect(t, 200, b.Ask("POST", "/api/generate", `{"model":"gpt-4o","prompt":"x"}`, "Authorization", "Bearer "+b.Secret()))
				if got := b.State().Settings; len(got) != 2 || b.Sees("b").Labels["room"] != "attic" {
					t.Errorf("got the settings %v, want the alias and the node's label, and not the webhook", got)
				}
			})
		})
	}
}

// checkClusterOfOne follows a node that has left until its owner has created a key, and restarts it before and after that.
func checkClusterOfOne(t *testing.T, c *clustertest.Cluster, n *clustertest.Node, oldCredentials ...string) {
	t.Helper()
	check := func(ready int) {
		t.Helper()
		for _, credential := range append(oldCredentials, "") {
			wantStatusFromLAN(t, c, n, credential, 401)
		}
		expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"m","prompt":"x"}`, "Authorization", "Bearer "+n.Secret()))
		expect(t, ready, n.Ask("GET", "/readyz", ""))
		if answers := len(n.View().ServingAddrs()) > 0; answers != (ready == 200) {
			t.Errorf("answers for the cluster's name: %v, want that only from a node that is ready", answers)
		}
	}

	check(503)
	n.Restart()
	check(503)
	wantPeerPort(t, n, false)

	key := issueKey(t, n, "owner")
	wantStatusFromLAN(t, c, n, key, 200)
	check(200)
	n.Restart()
	wantStatusFromLAN(t, c, n, key, 200)
	expect(t, 204, n.Ask("DELETE", "/api/v1/users/owner", ""))
	check(200)

	old, err := consensus.ReadState(filepath.Join(n.Config.Node.DataDir, member.RaftFolder+"-old"))
	if err != nil || len(old.Keys) != 1 {
		t.Errorf("the State that was set aside: %+v, %v, want that of the old cluster", old, err)
	}
}

func TestTheOldKeysEndAsSoonAsAVoterHearsOfItsRemoval(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, exposedOnNetwork)
		key := issueKey(t, nodes[0], "flatmate")
		expect(t, 204, nodes[0].Ask("DELETE", "/api/v1/nodes/c", ""))
		c.AwaitWithin(news, "c to hear of it", func() bool { return nodes[2].View().SelfNode().Left != "" })
		wantStatusFromLAN(t, c, nodes[2], key, 401)
	})
}

func TestANodeThatHasLeftJoinsAgain(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		a, b, other := nodes[0], nodes[1], c.Add(foundsItsOwn)
		expect(t, 204, b.Ask("POST", "/api/v1/cluster/leave", ""))

		// The old cluster has barred its identity, which only a start can replace.
		refused := b.Ask("POST", "/api/v1/cluster/join", `{"token":"`+issueToken(t, a)+`"}`)
		if refused.Status != 409 || !strings.Contains(refused.Body, "serve --join") {
			t.Errorf("got %v, want a refusal that says how to rejoin", refused)
		}

		// A start with a token must not cost its users their keys.
		issueKey(t, b, "owner")
		b.Config.Cluster.Join = issueToken(t, a)
		b.Restart()
		if keys, members := len(b.State().Keys), len(a.State().Members); keys != 1 || members != 1 {
			t.Fatalf("it has %d keys, and the old cluster %d members, want 1 and 1", keys, members)
		}
		expect(t, 204, b.Ask("DELETE", "/api/v1/users/owner", ""))
		b.Restart()
		if members := len(a.State().Members); members != 2 {
			t.Fatalf("the old cluster has %d members, want 2", members)
		}

		c.AwaitSettled()
		expect(t, 204, b.Ask("POST", "/api/v1/cluster/leave", ""))
		expect(t, 204, b.Ask("POST", "/api/v1/cluster/join", `{"token":"`+issueToken(t, other)+`"}`))
		expect(t, 200, b.Ask("GET", "/readyz", ""))
	})
}

// A pod that joined it by the secret would begin a second cluster behind the same Service.
func TestARemovedPodNeitherReturnsNorAdmitsAnother(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pods := startPods(c, 2)
		a, removed := pods[0], pods[1]
		expect(t, 204, a.Ask("DELETE", "/api/v1/nodes/"+removed.Name, ""))
		awaitOwnCluster(c, removed, 10*time.Second)
		removed.Restart()
		expect(t, 503, removed.Ask("GET", "/readyz", ""))
		a.Stop()

		newPod := c.New(func(s *clustertest.Setup) {
			s.Config.Cluster = removed.Config.Cluster
			s.Config.P2P.DNS = removed.Config.P2P.DNS
		})
		started := make(chan error, 1)
		go func() { started <- newPod.TryStart() }()
		time.Sleep(time.Minute)
		a.Start()
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		if alone, together := len(removed.State().Members), len(a.State().Members); alone != 1 || together != 2 {
			t.Errorf("the removed pod's cluster has %d members and the real one %d, want 1 and 2", alone, together)
		}
	})
}
