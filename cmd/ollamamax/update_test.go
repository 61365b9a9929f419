package main

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

const (
	editionSize = 500_000
	configReads = 1000 // bytes; each check reads which Ollama the model needs
)

// library is a cluster whose nodes have no models, and its registry.
type library struct {
	t *testing.T
	*clustertest.Cluster
	a, b, c *clustertest.Node
	folders map[string]string
}

func simulateLibrary(t *testing.T, test func(l *library), options ...clustertest.Option) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		l := &library{t: t, Cluster: c, folders: map[string]string{}}
		useRegistry := func(s *clustertest.Setup) {
			s.Engine.Folder = t.TempDir()
			s.Config.Engine.ModelsDir = s.Engine.Folder
			s.Config.Models.Mirror = c.Registry().URL
			l.folders[s.Config.Node.Name] = s.Engine.Folder
		}
		nodes := c.Start(3, append([]clustertest.Option{clustertest.Models(), useRegistry}, options...)...)
		l.a, l.b, l.c = nodes[0], nodes[1], nodes[2]
		test(l)
	})
}

func (l *library) write(folder, name string, edition uint64) (digest string) {
	l.t.Helper()
	digest, err := enginetest.WriteModel(folder, name, editionSize, edition)
	if err != nil {
		l.t.Fatal(err)
	}
	return digest
}

func (l *library) publish(name string, edition uint64) (digest string) {
	return l.write(l.Registry().Dir, name, edition)
}

// addAsUser puts a model into a node's Ollama, as its owner would.
func (l *library) addAsUser(n *clustertest.Node, name string, edition uint64) (digest string) {
	digest = l.write(l.folders[n.Name], name, edition)
	l.Await("the user's model", func() bool { return l.digestOn(n, name) == digest })
	return digest
}

func (l *library) model(name string) gjson.Result {
	return gjson.Parse(l.a.Ask("GET", "/api/v1/models/"+name, "").Body)
}

func (l *library) digestOn(n *clustertest.Node, name string) string {
	return l.model(name).Get(`replicas.#(node=="` + n.Name + `").digest`).Str
}

// want waits until the nodes a, b and c have these digests, and requires that this lasts.
func (l *library) want(name string, digests ...string) {
	l.t.Helper()
	held := func() []string { return []string{l.digestOn(l.a, name), l.digestOn(l.b, name), l.digestOn(l.c, name)} }
	l.Await("the versions of "+name, func() bool { return slices.Equal(held(), digests) })
	time.Sleep(20 * time.Second)
	if !slices.Equal(held(), digests) {
		l.t.Fatalf("%s is %.8s, want %.8s", name, held(), digests)
	}
}

// update runs an update command that must succeed, and requires this state for the model m.
func (l *library) update(n *clustertest.Node, line, state string) {
	l.t.Helper()
	wantField(l.t, n, line, `models.#(model=="m:latest").state`, state)
}

func (l *library) slowDown() { l.Registry().Set(registrytest.Faults{BytesPerSecond: 2 << 10}) }

// beginPull is a client like `ollamamax pull`. It returns when the download is under way.
func (l *library) beginPull(n *clustertest.Node, name string) (leave func(), response <-chan clustertest.Response) {
	ctx, cancel := context.WithCancel(l.t.Context())
	responses := make(chan clustertest.Response, 1)
	go func() { responses <- n.AskContext(ctx, "POST", "/api/v1/models/"+name+"/download", `{"stream":true}`) }()
	time.Sleep(10 * time.Second)
	l.wantDownloading(true)
	return cancel, responses
}

func (l *library) wantDownloading(want bool) {
	l.t.Helper()
	time.Sleep(5 * time.Second)
	before := l.Registry().Total()
	time.Sleep(20 * time.Second)
	if sent := l.Registry().Total() - before; (sent > 0) != want {
		l.t.Fatalf("the registry has sent %d more bytes; a download is expected: %v", sent, want)
	}
}

func TestUpdateReplacesAUsersReplicaOnlyAfterAConfirmation(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a,b", 0)
		command(l.t, l.a, "place m --nodes a,b,c --replicas 2", 0)
		own := l.addAsUser(l.c, "m", 7)
		l.addAsUser(l.c, "mine", 8)
		second := l.publish("m", 2)
		sent := l.Registry().Total()
		tr.run(l.b, "update --check", 0)
		l.want("m", first, first, own)

		tr.run(l.b, "update", 1, own[:12])
		l.want("m", second, second, own)
		tr.run(l.a, "pull m", 1)

		tr.run(l.b, "update m --yes", 0)
		l.Await("the update", func() bool { return l.digestOn(l.c, "m") == second })
		if sent = l.Registry().Total() - sent; sent < editionSize || sent > editionSize+configReads {
			l.t.Errorf("the registry has sent %d bytes for a model of %d", sent, editionSize)
		}
		if held, _ := l.c.View().SelfNode().Model("m:latest"); held.Placed {
			l.t.Error("the updated original has become a managed replica, want it to stay an original")
		}
		tr.run(l.b, "update", 0)

		l.addAsUser(l.c, "m", 7) // the confirmation does not cover the user's next model
		time.Sleep(time.Minute)
		if l.digestOn(l.c, "m") != own {
			l.t.Error("the user's model was replaced again")
		}
		tr.run(l.b, "update nothing", 1)
		command(l.t, l.b, "config set schedule.aliases.chat mine", 0)
		time.Sleep(10 * time.Second)
		tr.run(l.b, "update chat mine", 0)
	})
}

func TestANodeThatIsOffFollowsAnUpdate(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.b, "m", 1)
		l.addAsUser(l.c, "m", 1)
		l.c.Stop()
		second := l.publish("m", 2)
		time.Sleep(20 * time.Second)
		newTranscript(l.t).run(l.a, "update --yes", 0)
		l.a.Restart()
		l.c.Start()
		l.want("m", "", second, second)
	})
}

func TestAnUpdateWaitsIfNoNodeCanTakeItNow(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes c", 0)
		l.c.Stop()
		second := l.publish("m", 2)
		time.Sleep(20 * time.Second)
		newTranscript(l.t).run(l.a, "update", 0)
		l.want("m", "", "", first)
		l.publish("m", 3) // the registry no longer has the manifest
		l.c.Start()
		l.want("m", "", "", second)
	})
}

func TestAUsersWorkThatTheClusterReplicatesNeedsAConfirmation(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		own := l.addAsUser(l.a, "m", 7)
		command(l.t, l.a, "place m --nodes a,b", 0)
		l.want("m", own, own, "")
		latest := l.publish("m", 1)
		tr.run(l.c, "update m", 1)
		tr.run(l.c, "update --yes", 0)
		l.want("m", own, own, "")
		command(l.t, l.c, "update m --yes", 0)
		l.want("m", latest, latest, "")
	})
}

func TestAnUpdateDoesNotGiveAReplicaToAUserWhoNeverAskedOnItsNode(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.b, "base", 1)
		if r := l.a.Ask("POST", "/api/create", `{"model":"m","from":"base","system":"mine","stream":false}`); r.Status != http.StatusOK {
			l.t.Fatal(r)
		}
		second := l.publish("m", 2)
		command(l.t, l.a, "update m --yes", 0)
		l.Await("the update on b", func() bool { return l.digestOn(l.b, "m") == second })

		l.a.Ask("DELETE", "/api/delete", `{"model":"m"}`)
		l.Await("the deletion on b", func() bool { return l.digestOn(l.b, "m") == "" })
	})
}

func TestAReservedNodeUnloadsAReplacedVersionIfItsOllamaCan(t *testing.T) {
	for name, loadsNewVersion := range map[string]bool{"alone": false, "beside the new version": true} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes b", 0)
				wantServed(l.t, l.a, "m", l.b)
				l.publish("m", 2)
				command(l.t, l.a, "update", 0)
				if loadsNewVersion {
					wantServed(l.t, l.a, "m", l.b)
				}
				loads := l.b.Engine.Stats().Loads

				command(l.t, l.b, "drain --for 3h", 0)
				time.Sleep(time.Minute)
				if loaded := l.b.View().SelfNode().Loaded; len(loaded) > 0 {
					l.t.Errorf("b has loaded %d models, want none: %q", len(loaded), l.b.View().SelfNode().StillLoaded)
				}
				if got := l.b.Engine.Stats().Loads; got != loads {
					l.t.Errorf("b has had %d loads, want %d", got, loads)
				}
			})
		})
	}
}

func TestTwoUpdatesAtOnceShareTheDownload(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.b, "m", 1)
		l.addAsUser(l.c, "m", 1)
		second := l.publish("m", 2)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 50 << 10})
		other := make(chan int)
		go func() { status, _ := askNode(l.t, l.b, "update", "--yes"); other <- status }()
		command(l.t, l.a, "update --yes", 0)
		if status := <-other; status != 0 || l.Registry().Total() > editionSize+configReads {
			l.t.Errorf("the other update has status %d, and the registry has sent %d bytes", status, l.Registry().Total())
		}
		l.want("m", "", second, second)
		if desired := l.model("m").Get("wanted"); desired.IsObject() {
			l.t.Errorf("the update has given the users' model a placement: %s", desired)
		}
	})
}

func TestAFailedUpdateKeepsTheOldVersionAndItsPlacement(t *testing.T) {
	for name, faults := range map[string]registrytest.Faults{
		"down": {Status: http.StatusBadGateway}, "silent": {Silent: true}, "wrong bytes": {Lie: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				first := l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				l.publish("m", 2)
				l.Registry().Set(faults)
				// The reason is left out, because the order of the nodes in it varies.
				newTranscript(l.t).grep(l.c, "update", 1, "^(m:latest |ollamamax:)")
				l.Registry().Set(registrytest.Faults{})
				l.want("m", first, first, "")
				if desired := l.model("m").Get("wanted"); desired.Get("digest").Str != first || desired.Get("nodes").Raw != `["a","b"]` {
					l.t.Errorf("the placement is %s", desired)
				}
			})
		})
	}
}

func TestADownloadStopsWhenItsLastClientLeaves(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publish("m", 1)
		l.slowDown()
		firstLeaves, _ := l.beginPull(l.a, "m")
		secondLeaves, _ := l.beginPull(l.b, "m")
		firstLeaves()
		l.wantDownloading(true)
		secondLeaves()
		l.wantDownloading(false)
		if got := l.a.Ask("GET", "/api/v1/models/m", ""); got.Status != http.StatusNotFound {
			l.t.Errorf("the cluster still knows the model: %v", got)
		}
	})
}

func TestADownloadOutlivesItsEntryNode(t *testing.T) {
	testenv.Tier(t, "heavy")
	for name, end := range map[string]func(*clustertest.Node){"killed": (*clustertest.Node).Kill, "stopped": (*clustertest.Node).Stop} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				latest := l.publish("m", 1)
				l.slowDown()
				l.beginPull(l.c, "m")
				end(l.c)
				l.AwaitWithin(20*time.Minute, "the model", func() bool { return strings.Contains(l.model("m").Get("replicas").Raw, latest) })
			})
		})
	}
}

func TestCancellingAnUpdateKeepsTheOldVersionAndItsPlacement(t *testing.T) {
	for name, cancel := range map[string]func(l *library){
		"the client leaves": func(l *library) {
			leave, _ := l.beginPull(l.a, "m")
			leave()
		},
		"an operator cancels a client's pull": func(l *library) {
			_, response := l.beginPull(l.a, "m")
			tr := newTranscript(l.t)
			tr.run(l.b, "pull --cancel m", 0)
			got := <-response
			wantStatus(l.t, got, 200)
			tr.add("# the error in the client's stream", gjson.Get(got.Body, "..#.error|0").Raw)
			l.wantDownloading(false)
			tr.run(l.b, "pull --cancel m", 1)
		},
		"a detached pull with another placement": func(l *library) {
			wantStatus(l.t, l.c.Ask("POST", "/api/v1/models/m/download", `{"nodes":["c"]}`), 202)
			l.wantDownloading(true)
			command(l.t, l.b, "pull --cancel m", 0)
		},
		"a detached update whose entry node is gone": func(l *library) {
			wantStatus(l.t, l.c.Ask("POST", "/api/v1/updates", `{}`), 202, `"begun"`)
			l.c.Restart()
			l.wantDownloading(true)
			command(l.t, l.b, "pull --cancel m", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				first := l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				l.publish("m", 2)
				l.slowDown()
				cancel(l)
				l.wantDownloading(false)
				l.want("m", first, first, "")
				desired := l.model("m").Get("wanted")
				if desired.Get("digest").Str != first || desired.Get("nodes").Raw != `["a","b"]` || desired.Get("replicas").Int() != 2 {
					l.t.Errorf("the placement is %s", desired)
				}
				command(l.t, l.b, "pull --cancel m", 1)
			})
		})
	}
}

func TestACancelledPullDoesNotUndoADeletion(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a,c", 0)
		l.c.Stop()
		command(l.t, l.a, "rm m", 0)
		l.publish("m", 2)
		l.slowDown()
		leave, _ := l.beginPull(l.a, "m")
		leave()
		l.wantDownloading(false)
		l.c.Start()
		time.Sleep(time.Minute)
		l.want("m", "", "", "")
	})
}

// cancelAfter begins a detached pull or update at c, and cancels it after c has ended.
func (l *library) cancelAfter(end func(*clustertest.Node), path, body string) {
	l.slowDown()
	wantStatus(l.t, l.c.Ask("POST", path, body), 202)
	end(l.c)
	time.Sleep(20 * time.Second)
	command(l.t, l.a, "pull --cancel m", 0)
	l.Registry().Set(registrytest.Faults{})
}

func TestACancelledPullLeavesAUsersWorkAsItWas(t *testing.T) {
	for name, end := range map[string]func(*clustertest.Node){"restart": (*clustertest.Node).Restart, "death": (*clustertest.Node).Kill} {
		t.Run("an original that was not replaced yet, after the entry node's "+name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				l.publish("m", 7)
				own := l.addAsUser(l.a, "m", 7)
				l.publish("m", 1)
				l.cancelAfter(end, "/api/v1/models/m/download", `{}`)
				l.want("m", own, "", "")
			})
		})
		t.Run("its last replica, after the entry node's "+name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				own := l.addAsUser(l.a, "m", 7)
				command(l.t, l.a, "place m --nodes a,b", 0)
				l.want("m", own, own, "")
				command(l.t, l.a, "place m --remove a", 0)
				l.publish("m", 1)
				l.cancelAfter(end, "/api/v1/updates", `{"confirmed":[{"model":"m","node":"b","digest":"`+own+`"}]}`)
				command(l.t, l.a, "update m", 1, own[:12])
				l.want("m", "", own, "")
			})
		})
	}
}

func TestAStoppedUpdateKeepsAPlacementThatWasChangedMeanwhile(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a", 0)
		l.publish("m", 2)
		l.slowDown()
		leave, _ := l.beginPull(l.a, "m")
		command(l.t, l.b, "place m --nodes a,b", 0)
		leave()
		l.wantDownloading(false)
		l.want("m", first, first, "")
	})
}

func TestStoppingAPullDoesNotResumeTheOneThatItReplaced(t *testing.T) {
	for _, entry := range []string{"a", "b"} {
		t.Run("through "+entry, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				first := l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				l.publish("m", 2)
				l.slowDown()
				wantStatus(l.t, l.a.Ask("POST", "/api/v1/models/m/download", `{"nodes":["a","b"]}`), 202)
				l.publish("m", 3)
				leave, _ := l.beginPull(l.Node(entry), "m")
				leave()
				l.wantDownloading(false)
				l.want("m", first, first, "")
			})
		})
	}
}

func TestAPullObeysALongRetryAfter(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		l.publish("m", 1)
		l.Registry().Set(registrytest.Faults{Status: http.StatusTooManyRequests, RetryAfter: "900"})
		for range 2 {
			tr.run(l.a, "pull m", 1)
		}
		if asked := l.Registry().Requests(); asked != 1 {
			l.t.Errorf("the registry was asked %d times", asked)
		}
	})
}

func TestALongUpdateDoesNotUndoAPullThatCameMeanwhile(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		for i, name := range []string{"early", "late"} {
			l.publish(name, uint64(i))
			command(l.t, l.a, "pull --nodes a "+name, 0)
			l.publish(name, uint64(10+i))
		}
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 10 << 10})
		ended := make(chan int)
		go func() { status, _ := askNode(l.t, l.b, "update"); ended <- status }()
		time.Sleep(10 * time.Second)
		l.Registry().Set(registrytest.Faults{})
		third := l.publish("late", 20)
		command(l.t, l.a, "pull --nodes a late", 0)
		if status := <-ended; status != 0 {
			l.t.Errorf("the update has status %d", status)
		}
		l.want("late", third, "", "")
	})
}

func TestAFailedUpdateFromTheWebUIIsNotRetried(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a,b", 0)
		l.publish("m", 2)
		l.Registry().Set(registrytest.Faults{Lie: true})
		wantStatus(l.t, l.c.Ask("POST", "/api/v1/updates", `{}`), 202)
		l.Await("the old placement", func() bool { return l.model("m").Get("wanted.digest").Str == first })
	})
}
