package scenarios

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// house is three nodes that have taken over Ollama's port. A new model gets a replica on each one that has an Ollama.
type house struct {
	*testing.T
	cluster *clustertest.Cluster
	a, b, c *clustertest.Node
}

const housePort = "127.0.0.1:11400"

func inHouse(t *testing.T, test func(h house), options ...clustertest.Option) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		takesPort := func(s *clustertest.Setup) {
			s.Config.API.OllamaListen = housePort
			s.Config.Models.Replicas = cluster.EveryNode
		}
		n := startWithRegistry(t, c, 3, append([]clustertest.Option{takesPort, staysOn}, options...)...)
		test(house{t, c, n[0], n[1], n[2]})
	})
}

func (h house) onPort(n *clustertest.Node, method, path, body string) clustertest.Response {
	request, _ := http.NewRequest(method, "http://"+housePort+path, strings.NewReader(body))
	response, err := n.HTTP().Do(request)
	if err != nil {
		return clustertest.Response{Body: err.Error()}
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(response.Body)
	return clustertest.Response{Status: response.StatusCode, Body: string(text)}
}

func (h house) pull(n *clustertest.Node) {
	h.Helper()
	expect(h.T, 200, h.onPort(n, "POST", "/api/pull", `{"model":"m","stream":false}`))
	time.Sleep(30 * time.Second)
}

func (h house) create(n *clustertest.Node, header ...string) {
	h.Helper()
	typeAndRest(h.T, n, "/api/pull", `{"model":"big"}`)
	expect(h.T, 200, n.Ask("POST", "/api/create", `{"model":"m","from":"big","system":"work","stream":false}`, header...))
	time.Sleep(30 * time.Second)
}

func (h house) rm(n *clustertest.Node, status int) string {
	h.Helper()
	return expect(h.T, status, h.onPort(n, "DELETE", "/api/delete", `{"model":"m"}`)).Body
}

// rmForCluster does `ollamamax rm`.
func (h house) rmForCluster(n *clustertest.Node, status int, header ...string) string {
	h.Helper()
	return expect(h.T, status, n.Ask("DELETE", "/api/v1/models/m", "", header...)).Body
}

func (h house) powerOff(nodes ...*clustertest.Node) {
	for _, n := range nodes {
		n.PowerOff()
	}
	time.Sleep(30 * time.Second)
}

func (h house) start(nodes ...*clustertest.Node) {
	for _, n := range nodes {
		n.Start()
	}
	time.Sleep(30 * time.Second)
}

func (h house) newKey(user string) []string {
	h.Helper()
	r := h.a.Ask("POST", "/api/v1/keys", `{"user":"`+user+`","role":"operator"}`, "Authorization", "Bearer "+h.a.Secret())
	return []string{"Authorization", "Bearer " + gjson.Get(expect(h.T, 201, r).Body, "key").Str}
}

// wantOn checks which nodes have the model once the cluster has had time to act. A replica that is merely hidden counts too.
func (h house) wantOn(want string) {
	h.Helper()
	time.Sleep(time.Minute)

	got := ""
	for _, n := range h.cluster.Running() {
		if digestOn(n, "m") != "" {
			got += n.Name
		}
		for _, r := range n.View().Deleted("m:latest") {
			if r.Node.ID == n.ID() {
				got += "(hidden on " + n.Name + ")"
			}
		}
	}
	if got != want {
		h.Fatalf("got the model on %q, want it on %q", got, want)
	}
}

// hadTheModel gives a machine the registry's first version before the installation.
func hadTheModel(t *testing.T, node string) clustertest.Option {
	return clustertest.Only(node, func(s *clustertest.Setup) {
		if _, err := enginetest.WriteModel(s.Engine.Folder, "m", 4<<20, 1); err != nil {
			t.Error(err)
		}
	})
}

func withoutEngine(s *clustertest.Setup) { s.Config.Engine.Kind, s.Config.Engine.URL = "none", "" }

func TestOnOllamasPortTheReplicasGoWithTheLastMachineThatAsked(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.a)
		h.pull(h.b)
		h.rm(h.a, 200)
		h.wantOn("bc")

		if text := h.rm(h.a, 409); !strings.Contains(text, "b, c") || !strings.Contains(text, "ollamamax rm m") {
			h.Errorf("got %s, want the machines and the command", text)
		}
		h.b.Restart()
		h.wantOn("bc")

		h.rm(h.b, 200)
		h.wantOn("")
		h.rm(h.b, 404)
	})
}

func TestAReplicaThatWasDeletedOnOllamasPortDoesNotComeBack(t *testing.T) {
	inHouse(t, func(h house) {
		h.create(h.a)
		h.rm(h.b, 200)
		time.Sleep(15 * time.Minute)
		h.wantOn("ac")

		h.rm(h.a, 200)
		h.wantOn("")
	})
}

func TestWhatWasPlacedForTheClusterOutlivesADeletionOnOllamasPort(t *testing.T) {
	download := func(h house) { typeAndRest(h.T, h.b, "/api/v1/models/m/download", `{}`) }
	for name, setUp := range map[string]func(h house){
		"pulled before": func(h house) { download(h); h.pull(h.a) },
		"pulled after":  func(h house) { h.pull(h.a); download(h) },
		"placed": func(h house) {
			h.pull(h.a)
			expect(h.T, 200, h.a.Ask("PUT", "/api/v1/models/m/placement", `{"replicas":3}`))
		},
		"listed": func(h house) {
			h.pull(h.a)
			h.c.Config.Models.Pull = []string{"m"}
			h.c.Restart()
			time.Sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inHouse(t, func(h house) {
				setUp(h)
				h.rm(h.a, 200)
				h.wantOn("bc")
			})
		})
	}
}

func TestADeletionForTheClusterForgetsThatTheModelWasPlaced(t *testing.T) {
	inHouse(t, func(h house) {
		typeAndRest(h.T, h.c, "/api/v1/models/m/download", `{}`)
		h.pull(h.b)
		h.rmForCluster(h.b, 204)
		h.pull(h.a)
		h.rm(h.a, 200)
		h.wantOn("")
	})
}

func TestAModelThatAnotherMachinesPullHasLeftElsewhereOutlivesItsSource(t *testing.T) {
	inHouse(t, func(h house) {
		// The deleting node never hears from the one that has asked.
		h.pull(h.a)
		h.powerOff(h.a)
		h.pull(h.c)
		h.powerOff(h.c)
		h.start(h.a)
		h.rm(h.a, 200)
		h.wantOn("b")

		h.start(h.c)
		h.rm(h.c, 409)
		h.rm(h.b, 200)
		h.wantOn("")
	}, clustertest.Only("c", withoutEngine))
}

func TestANodeThatWasOffFollowsADeletionOnOllamasPort(t *testing.T) {
	for name, off := range map[string]int{"with a quorum": 1, "without a quorum": 2} {
		t.Run(name, func(t *testing.T) {
			inHouse(t, func(h house) {
				nodes := []*clustertest.Node{h.b, h.c}[:off]
				h.pull(h.a)
				h.powerOff(nodes...)
				h.rm(h.a, 200)
				if tags := h.onPort(h.a, "GET", "/api/tags", "").Body; strings.Contains(tags, "m:latest") {
					h.Errorf("got the list %s, want one without the deleted model", tags)
				}

				h.a.Kill()
				h.start(append(nodes, h.a)...)
				h.wantOn("")
			})
		})
	}
}

func TestAPullThatNobodyHasHeardOfOutlivesADeletionOnOllamasPort(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.a)
		h.cluster.Partition(h.c)
		time.Sleep(30 * time.Second)
		h.pull(h.c)
		h.rm(h.a, 200)
		h.cluster.Heal()
		h.wantOn("c")
	})
}

func TestAPullOutlivesASimultaneousDeletionOnAnotherMachine(t *testing.T) {
	inHouse(t, func(h house) {
		for delay := range 6 {
			h.pull(h.a)
			var deleting sync.WaitGroup
			deleting.Go(func() { h.onPort(h.a, "DELETE", "/api/delete", `{"model":"m"}`) })
			time.Sleep(time.Duration(delay*delay) * time.Millisecond)
			h.pull(h.b)
			deleting.Wait()

			if digestOn(h.b, "m") == "" {
				h.Fatalf("round %d: got no model on the machine that pulled it, want one", delay)
			}
			time.Sleep(time.Minute)
			h.rmForCluster(h.b, 204)
		}
	})
}

func TestADeletionForTheClusterChangesNothingIfAnotherMachineHasAnOriginal(t *testing.T) {
	for name, isOff := range map[string]bool{"online": false, "offline": true} {
		t.Run(name, func(t *testing.T) {
			inHouse(t, func(h house) {
				h.create(h.a, asOwner(h.a)...)
				if isOff {
					h.powerOff(h.a)
				}
				if text := h.rmForCluster(h.b, 409); !strings.Contains(text, "belongs to a") || !strings.Contains(text, "--everywhere") {
					h.Errorf("got %s, want the machine and the command", text)
				}
				if isOff {
					h.start(h.a)
				}
				h.wantOn("abc")

				h.rmForCluster(h.a, 204)
				h.wantOn("")
			})
		})
	}
}

func TestAModelFromBeforeTheInstallationStaysAnOriginalAfterAnUpdate(t *testing.T) {
	for path, body := range map[string]string{
		"/api/pull":                 `{"model":"m"}`,
		"/api/v1/models/m/download": `{}`,
		"/api/v1/updates":           `{"models":["m"]}`,
	} {
		t.Run(path, func(t *testing.T) {
			inHouse(t, func(h house) {
				var latest string
				for seed := range uint64(2) {
					var err error
					latest, err = enginetest.WriteModel(h.cluster.Registry().Dir, "m", 1<<20, 7+seed)
					if err != nil {
						h.Fatal(err)
					}
					typeAndRest(h.T, h.a, path, body)
					wantWork(h.T, h.a, "m", latest)
				}

				h.pull(h.b)
				h.rmForCluster(h.b, 409)
				h.rm(h.b, 200)
				wantWork(h.T, h.a, "m", latest)
			}, hadTheModel(t, "a"))
		})
	}
}

func TestAModelThatWasCreatedForTheClusterIsDeletedThroughAnyNode(t *testing.T) {
	for _, entry := range []string{"a", "c"} {
		t.Run("created through "+entry, func(t *testing.T) {
			inHouse(t, func(h house) {
				h.create(h.cluster.Node(entry), cluster.UnaddressedHeader, "1")
				h.wantOn("ab")
				expect(h.T, 200, h.b.Ask("DELETE", "/api/delete", `{"model":"m"}`, cluster.UnaddressedHeader, "1"))
				h.wantOn("")
			}, clustertest.Only("c", withoutEngine))
		})
	}
}

func TestTheEntryNodeOfACreateDeletesTheModelOnTheNodeThatCarriedItOut(t *testing.T) {
	inHouse(t, func(h house) {
		h.create(h.c)
		h.rm(h.c, 200)
		h.wantOn("")

		h.create(h.c)
		h.rmForCluster(h.c, 204)
		h.wantOn("")
	}, clustertest.Only("c", withoutEngine))
}

func TestADeletionThatFailsHasDeletedNothing(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.a)
		h.a.StopEngine()
		for range 2 {
			h.rm(h.a, 502)
			h.rmForCluster(h.a, 409)
			time.Sleep(time.Minute)
		}
		h.a.StartEngine()
		h.wantOn("abc")
	})
}

func TestAnOriginalOutlivesSomebodyElsesCopyToItsName(t *testing.T) {
	t.Run("created through a node without Ollama", func(t *testing.T) {
		inHouse(t, func(h house) {
			h.create(h.c)
			work := digestOn(h.a, "m")
			typeAndRest(h.T, h.b, "/api/copy", `{"source":"big","destination":"m"}`)
			wantWork(h.T, h.a, "m", work)
		}, clustertest.Only("c", withoutEngine))
	})

	for _, entry := range []string{"b", "c"} {
		t.Run("updated, and copied through "+entry, func(t *testing.T) {
			inHouse(t, func(h house) {
				if _, err := enginetest.WriteModel(h.cluster.Registry().Dir, "m", 1<<20, 7); err != nil {
					h.Fatal(err)
				}
				h.pull(h.a)
				work := digestOn(h.a, "m")

				typeAndRest(h.T, h.cluster.Node(entry), "/api/pull", `{"model":"big"}`)
				typeAndRest(h.T, h.cluster.Node(entry), "/api/copy", `{"source":"big","destination":"m"}`)
				wantWork(h.T, h.a, "m", work)
			}, hadTheModel(t, "a"), clustertest.Only("c", withoutEngine))
		})
	}
}

func TestAPlacementOutlivesTheNodeThroughWhichItWasMade(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.a)
		expect(h.T, 200, h.c.Ask("PUT", "/api/v1/models/m/placement", `{"replicas":2}`))
		time.Sleep(time.Minute)
		if _, err := h.a.API().Do(h.Context(), "DELETE", "/api/v1/nodes/c", nil); err != nil {
			h.Fatal(err)
		}

		h.rm(h.a, 200)
		h.wantOn("b")
	}, clustertest.Only("c", withoutEngine))
}

func TestDeletingAModelOnOllamasPortLeavesTheLastReplicaOfADifferentCreatedOne(t *testing.T) {
	inHouse(t, func(h house) {
		h.create(h.c)
		work := digestOn(h.c, "m")
		typeAndRest(h.T, h.a, "/api/create", `{"model":"m","from":"big","system":"other work"}`)
		h.powerOff(h.c)
		if _, err := h.a.API().Do(h.Context(), "DELETE", "/api/v1/nodes/c", nil); err != nil {
			h.Fatal(err)
		}

		h.rm(h.a, 200)
		h.wantOn("b")
		wantWork(h.T, h.b, "m", work)
	})
}
