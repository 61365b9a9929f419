package scenarios

import (
	"cmp"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// These tests are about who may change the model m. They name its versions by words, and the registry begins with "v1".

type sourcesHouse struct {
	house
	versions map[string]string // by digest
}

func withSources(t *testing.T, test func(h sourcesHouse), options ...clustertest.Option) {
	inHouse(t, func(plain house) {
		h := sourcesHouse{plain, map[string]string{}}
		h.publish("v1")
		test(h)
	}, options...)
}

// eachCase runs a test in a new house for each value of a table.
func eachCase[T any](t *testing.T, cases map[string]T, test func(h sourcesHouse, tc T), options ...clustertest.Option) {
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			withSources(t, func(h sourcesHouse) { test(h, tc) }, options...)
		})
	}
}

const (
	downloadPath  = "/api/v1/models/m/download"
	placementPath = "/api/v1/models/m/placement"
	pullBody      = `{"model":"m","stream":false}`

	// idleNews is the time in which an idle cluster acts on a change that was made directly in Ollama.
	idleNews = 90 * time.Second
)

func (h sourcesHouse) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h sourcesHouse) write(dir, version string) {
	h.Helper()
	digest, err := enginetest.WriteModel(dir, "m", 64<<10, uint64(100+len(h.versions)))
	h.must(err)
	h.versions[digest] = version
}

func (h sourcesHouse) publish(version string) { h.write(h.cluster.Registry().Dir, version) }

// makeDirectly does what `ollama create` does if it is sent straight to a node's Ollama.
func (h sourcesHouse) makeDirectly(n *clustertest.Node, version string) {
	h.write(n.Config.Engine.ModelsDir, version)
}

func (h sourcesHouse) askOllama(n *clustertest.Node, method, path, body string) {
	h.Helper()
	request, err := http.NewRequest(method, n.Config.Engine.URL+path, strings.NewReader(body))
	h.must(err)
	response, err := n.HTTP().Do(request)
	h.must(err)
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		h.Fatalf("got the status %d from the Ollama of %s, want 200", response.StatusCode, n.Name)
	}
}

func (h sourcesHouse) rmDirectly(n *clustertest.Node) {
	h.askOllama(n, "DELETE", "/api/delete", `{"model":"m"}`)
}

func manifestOn(n *clustertest.Node) string {
	return filepath.Join(n.Config.Engine.ModelsDir, "manifests", manifest.DefaultHost, "library", "m", "latest")
}

// want checks the model stores once the cluster has had time to act. In "a:v1* b:v1", a has an original, and b a managed replica.
func (h sourcesHouse) want(want string) {
	h.Helper()
	time.Sleep(idleNews)
	if got := h.stores(); got != want {
		h.Fatalf("got the replicas %q, want %q", got, want)
	}
}

func (h sourcesHouse) stores() string {
	var all []string
	for _, n := range h.cluster.Running() {
		data, err := os.ReadFile(manifestOn(n))
		if err != nil {
			continue
		}

		text := n.Name + ":" + h.versions[manifest.DigestOf(data)]
		if m, isListed := n.View().SelfNode().Model("m:latest"); !isListed {
			text += "(hidden)"
		} else if !m.Placed {
			text += "*"
		}
		all = append(all, text)
	}
	return strings.Join(all, " ")
}

func (h sourcesHouse) desired() cluster.Desired {
	desired, _ := h.cluster.Leader().State().DesiredModel("m")
	return desired
}

// source returns the model's source, and checks that it is one of some nodes, and has an original.
func (h sourcesHouse) source(among ...*clustertest.Node) *clustertest.Node {
	h.Helper()
	time.Sleep(idleNews)
	desired := h.desired()
	for _, n := range among {
		if m, _ := n.View().SelfNode().Model("m:latest"); n.ID() == desired.Source && m.Digest == desired.Digest && !m.Placed {
			return n
		}
	}
	h.Fatalf("got the source %q and the replicas %q, want another source, or an original on it", desired.Source, h.stores())
	return nil
}

// generateOn has the engine of one node serve a request that enters at another, or the same.
func (h sourcesHouse) generateOn(server, entry *clustertest.Node, header ...string) {
	h.Helper()
	for _, n := range h.cluster.Running() {
		if n != server {
			n.StopEngine()
			defer n.StartEngine()
		}
	}
	time.Sleep(10 * time.Second)

	r := entry.Ask("POST", "/api/generate", `{"model":"m","prompt":"Hi","stream":false}`, header...)
	servedBy(h.T, server.Name, r)
}

func (h sourcesHouse) removeNode(n *clustertest.Node) {
	h.Helper()
	_, err := h.b.API().Do(h.Context(), "DELETE", "/api/v1/nodes/"+n.Name, nil)
	h.must(err)
}

// pullForCluster does what a chat UI does behind `connect`.
func (h sourcesHouse) pullForCluster(n *clustertest.Node, header ...string) clustertest.Response {
	return n.Ask("POST", "/api/pull", pullBody, append(header, cluster.UnaddressedHeader, "1")...)
}

func asOwner(n *clustertest.Node) []string { return []string{"Authorization", "Bearer " + n.Secret()} }

func (h sourcesHouse) wantText(got string, parts ...string) {
	h.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			h.Errorf("got %s, want it to contain %q", got, part)
		}
	}
}

func TestOnlyAPullAtTheSourceChangesTheManagedReplicas(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.publish("v2")
		h.pull(h.a)
		h.want("a:v2* b:v2 c:v2")

		h.publish("v3")
		h.wantText(expect(h.T, 200, h.b.Ask("POST", "/api/pull", pullBody)).Body, "stays on a, c", "ollamamax update")
		h.want("a:v2* b:v3* c:v2")

		h.publish("v4")
		h.pull(h.a)
		h.want("a:v4* b:v3* c:v4")
		h.rm(h.a, 200)
		h.want("b:v3*")
	})
}

func TestAnotherMachinesVersionNeverAnswersForAnOriginal(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.makeDirectly(h.a, "older")
		time.Sleep(time.Minute)
		h.makeDirectly(h.b, "newer")
		h.must(os.Chtimes(manifestOn(h.b), time.Time{}, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)))
		h.want("a:older* b:newer*")
		servedBy(h.T, "b", h.b.Generate("m", "Hi"))
		servedBy(h.T, "a", h.c.Generate("m", "Hi"))

		h.powerOff(h.a)
		expect(h.T, http.StatusServiceUnavailable, h.c.Generate("m", "Hi"))
	})
}

func TestAnOutdatedManagedReplicaStandsInForItsSource(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.b)
		h.makeDirectly(h.a, "work")
		h.want("a:work* c:work")

		h.powerOff(h.a)
		h.c.StopEngine()
		h.must(os.RemoveAll(h.c.Config.Engine.ModelsDir))
		h.c.StartEngine()
		h.start(h.b)
		servedBy(h.T, "b", h.c.Generate("m", "Hi"))
	})
}

func TestAReplicaThatItsMachineHasUsedOutlivesADeletionAtTheSource(t *testing.T) {
	use := func(h sourcesHouse) { h.generateOn(h.b, h.b) }
	eachCase(t, map[string]func(sourcesHouse){
		"through its node":     use,
		"served by the source": func(h sourcesHouse) { h.generateOn(h.a, h.b) },
		"directly in Ollama": func(h sourcesHouse) {
			h.askOllama(h.b, "POST", "/api/generate", `{"model":"m","prompt":"Hi","stream":false}`)
		},
		"before a crash": func(h sourcesHouse) {
			use(h)
			time.Sleep(5 * time.Second)
			h.b.Kill()
			h.start(h.b)
		},
		"in an earlier version": func(h sourcesHouse) {
			use(h)
			h.want("a:v1* b:v1 c:v1")
			h.publish("v1")
			h.pull(h.a)
		},
	}, func(h sourcesHouse, use func(sourcesHouse)) {
		h.pull(h.a)
		use(h)
		h.want("a:v1* b:v1 c:v1")

		h.rm(h.a, 200)
		h.want("b:v1* c:v1")

		// The heir's user has never asked for the model, so their deletion takes it from no other machine.
		h.rm(h.source(h.b), 200)
		h.want("c:v1*")
	})
}

func TestAReplicaThatWasUsedAwayFromHomeOutlivesADeletionAtTheSource(t *testing.T) {
	eachCase(t, map[string]bool{"it keeps running": false, "it restarts": true}, func(h sourcesHouse, restarts bool) {
		h.pull(h.a)
		h.b.Isolate()
		time.Sleep(time.Minute)
		servedBy(h.T, "b", h.b.Generate("m", "Hi"))
		h.rm(h.a, 200)
		if restarts {
			h.b.Restart()
		}

		h.b.Rejoin()
		h.want("b:v1*")
		servedBy(h.T, "b", h.c.Generate("m", "Hi"))
	})
}

func TestAReplicaThatOnlyOtherMachinesHaveUsedGoesWithItsSource(t *testing.T) {
	eachCase(t, map[string]func(sourcesHouse){
		"the source's client": func(h sourcesHouse) { h.generateOn(h.b, h.a) },
		"a client of connect": func(h sourcesHouse) { h.generateOn(h.b, h.b, cluster.UnaddressedHeader, "1") },
	}, func(h sourcesHouse, use func(sourcesHouse)) {
		h.pull(h.a)
		use(h)
		time.Sleep(10 * time.Minute)
		h.rm(h.a, 200)
		h.want("")
	})
}

func TestTheReplicasFollowAVersionMadeDirectlyInTheSourcesOllama(t *testing.T) {
	eachCase(t, map[string]func(sourcesHouse){
		"as usual": func(h sourcesHouse) { h.makeDirectly(h.a, "work") },
		"without a quorum": func(h sourcesHouse) {
			h.powerOff(h.b, h.c)
			h.makeDirectly(h.a, "work")
			time.Sleep(time.Minute)
			h.a.Kill()
			h.start(h.a, h.b, h.c)
		},
		"while its node is stopped": func(h sourcesHouse) {
			h.a.Stop()
			h.makeDirectly(h.a, "work")
			h.start(h.a)
		},
	}, func(h sourcesHouse, edit func(sourcesHouse)) {
		// An unchanged model shows that the store is still the same one.
		_, err := enginetest.WriteModel(h.a.Config.Engine.ModelsDir, "other", 64<<10, 1)
		h.must(err)
		h.pull(h.a)
		edit(h)
		h.want("a:work* b:work c:work")
	})
}

func TestAVersionMadeDirectlyInAnotherOllamaStaysThere(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.makeDirectly(h.b, "work")
		h.want("a:v1* b:work* c:v1")
	})
}

func TestASourceThatIsRestoredFromABackupCostsNoReplica(t *testing.T) {
	eachCase(t, map[string]bool{"only its model store": false, "its data directory too": true}, func(h sourcesHouse, isWhole bool) {
		h.pull(h.a)
		old, err := os.ReadFile(manifestOn(h.a))
		h.must(err)
		info, err := os.Stat(manifestOn(h.a))
		h.must(err)
		h.a.Stop()
		backup := h.TempDir()
		spool := filepath.Join(h.a.Config.Node.DataDir, "spool")
		h.must(os.CopyFS(backup, os.DirFS(spool)))
		h.start(h.a)
		h.makeDirectly(h.a, "work")
		h.want("a:work* b:work c:work")

		h.powerOff(h.a)
		h.a.Stop()
		h.must(os.WriteFile(manifestOn(h.a), old, 0o600))
		h.must(os.Chtimes(manifestOn(h.a), time.Time{}, info.ModTime()))
		if isWhole {
			h.must(os.RemoveAll(spool))
			h.must(os.CopyFS(spool, os.DirFS(backup)))
		}
		h.start(h.a)
		h.want("a:v1* b:work c:work")

		h.rm(h.a, 200)
		h.source(h.b, h.c)
		h.wantOn("bc")
	})
}

func TestAModelStoreThatIsCopiedBackWithNewTimesCostsNoReplica(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		folder := h.a.Config.Engine.ModelsDir
		h.pull(h.a)
		backup := h.TempDir()
		h.must(os.CopyFS(backup, os.DirFS(folder)))
		h.makeDirectly(h.a, "work")
		h.want("a:work* b:work c:work")

		h.powerOff(h.a)
		h.must(os.RemoveAll(folder))
		h.must(os.CopyFS(folder, os.DirFS(backup)))
		h.must(os.Chtimes(manifestOn(h.a), time.Time{}, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)))
		h.start(h.a)
		h.want("a:v1* b:work c:work")
	})
}

func TestAnUpdateAsksAboutAnOriginalThatAPullHasCopiedWithoutTheRegistry(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.makeDirectly(h.a, "work")
		h.want("a:work*")
		h.cluster.Registry().Set(registrytest.Faults{Status: http.StatusNotFound})
		h.b.Ask("POST", downloadPath, `{}`)
		h.want("a:work* b:work c:work")

		h.cluster.Registry().Set(registrytest.Faults{})
		h.b.Ask("POST", "/api/v1/updates", `{"models":["m"]}`)
		h.want("a:work* b:work c:work")
	})
}

func TestAnybodyMayPullTheAgreedVersionWhileAnOutdatedReplicaIsOff(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.c)
		h.publish("v2")
		h.pull(h.a)
		h.want("a:v2* b:v2")
		expect(h.T, 200, h.pullForCluster(h.b))
	})
}

func TestAClientThatHasChosenNoNodeGetsTheAgreedVersionEverywhere(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		expect(h.T, 200, h.pullForCluster(h.a))
		h.want("a:v1 b:v1 c:v1")
		h.makeDirectly(h.a, "private")
		h.makeDirectly(h.c, "private too")
		h.want("a:private* b:v1 c:private too*")

		servedBy(h.T, "a", h.a.Generate("m", "Hi"))
		servedBy(h.T, "b", h.a.Ask("POST", "/api/generate", `{"model":"m","prompt":"Hi","stream":false}`, cluster.UnaddressedHeader, "1"))
	})
}

func TestAnUpdateSparesAnOriginalThatWasPatchedSinceItsLastCheck(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		data, err := os.ReadFile(manifestOn(h.a))
		h.must(err)
		model, err := manifest.Parse(data)
		h.must(err)
		weights := slices.MaxFunc(model.Blobs, func(a, b manifest.Blob) int { return cmp.Compare(a.Size, b.Size) })
		file := filepath.Join(h.a.Config.Engine.ModelsDir, "blobs", "sha256-"+weights.Digest)
		h.must(os.WriteFile(file, make([]byte, weights.Size), 0o600))

		h.publish("v2")
		h.b.Ask("POST", "/api/v1/updates", `{"models":["m"]}`)
		time.Sleep(10 * time.Minute)
		h.want("a:v1* b:v2 c:v2")
		h.wantText(h.b.Ask("POST", "/api/v1/updates", `{"models":["m"]}`).Body, `"needs_confirmation":true`)
	})
}

func TestACreateNeverBuildsOnAnotherMachinesVersionOfItsBase(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.makeDirectly(h.a, "older")
		h.makeDirectly(h.b, "newer")
		h.must(os.Chtimes(manifestOn(h.b), time.Time{}, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)))
		h.want("a:older* b:newer*")

		h.powerOff(h.a)
		expect(h.T, http.StatusServiceUnavailable, h.c.Ask("POST", "/api/create", `{"model":"mine","from":"m","stream":false}`))
	})
}

func TestAnUpdateReachesAnHeirThatIsOff(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.generateOn(h.b, h.b)
		h.want("a:v1* b:v1 c:v1")
		h.powerOff(h.b)
		h.rm(h.a, 200)
		time.Sleep(idleNews)

		h.publish("v2")
		expect(h.T, 202, h.c.Ask("POST", "/api/v1/updates", `{"models":["m"]}`))
		h.start(h.b)
		h.want("b:v2* c:v2")
	})
}

func TestAnotherHolderBecomesTheSource(t *testing.T) {
	eachCase(t, map[string]func(sourcesHouse){
		"after place --remove":       func(h sourcesHouse) { expect(h.T, 200, h.b.Ask("PUT", placementPath, `{"remove":"a"}`)) },
		"after a deletion in Ollama": func(h sourcesHouse) { h.rmDirectly(h.a) },
		"after the node's removal":   func(h sourcesHouse) { h.powerOff(h.a); h.removeNode(h.a) },
	}, func(h sourcesHouse, leave func(sourcesHouse)) {
		h.pull(h.a)
		leave(h)
		heir := h.source(h.b, h.c)
		time.Sleep(15 * time.Minute)
		h.wantOn("bc")

		h.makeDirectly(heir, "work")
		h.want(strings.Replace("b:work c:work", heir.Name+":work", heir.Name+":work*", 1))
	})
}

func TestASourceThatLosesItsModelStoreGetsItsOriginalBack(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.a)
		h.must(os.RemoveAll(h.a.Config.Engine.ModelsDir))
		h.must(os.MkdirAll(filepath.Join(h.a.Config.Engine.ModelsDir, "blobs"), 0o700))
		h.start(h.a)
		time.Sleep(15 * time.Minute)
		h.want("a:v1* b:v1 c:v1")
		h.source(h.a)
	})
}

func TestASourceThatIsOffStaysTheSource(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.a)
		time.Sleep(20 * time.Minute)
		h.wantText(expect(h.T, 409, h.b.Ask("DELETE", "/api/v1/models/m", "")).Body, "belongs to a", "--everywhere")
		h.publish("v2")
		h.pull(h.b)
		h.want("b:v2* c:v1")

		h.start(h.a)
		h.want("a:v1* b:v2* c:v1")
		h.source(h.a)
	})
}

func TestAModelThatBothHoldersDeleteAtOnceDoesNotComeBack(t *testing.T) {
	viaNode := func(h sourcesHouse, n *clustertest.Node) { h.onPort(n, "DELETE", "/api/delete", `{"model":"m"}`) }
	type deletion func(sourcesHouse, *clustertest.Node)
	eachCase(t, map[string][2]deletion{
		"through their nodes": {viaNode, viaNode},
		"directly in Ollama":  {sourcesHouse.rmDirectly, sourcesHouse.rmDirectly},
		"the source directly": {sourcesHouse.rmDirectly, viaNode},
	}, func(h sourcesHouse, ways [2]deletion) {
		for _, bothHaveOriginals := range []bool{false, true} {
			h.pull(h.a)
			if bothHaveOriginals {
				h.pull(h.b)
			}
			h.wantOn("ab")

			var deleting sync.WaitGroup
			deleting.Go(func() { ways[0](h, h.a) })
			ways[1](h, h.b)
			deleting.Wait()
			time.Sleep(20 * time.Minute)
			h.want("")
		}
	}, twoReplicas, clustertest.Only("c", withoutEngine))
}

func TestAnOperatorsPullForTheClusterReplacesOnlyWhatTheRegistryStillHas(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.publish("v2")
		h.wantText(expect(h.T, 200, h.pullForCluster(h.b, h.newKey("ui")...)).Body, "belongs to a")
		h.want("a:v2* b:v2 c:v2")
		h.source(h.a)

		h.makeDirectly(h.c, "work")
		h.want("a:v2* b:v2 c:work*")
		h.publish("v3")
		for _, entry := range h.cluster.Nodes() {
			h.wantText(entry.Ask("POST", downloadPath, `{}`).Body, "nothing was changed", "ollamamax update")
		}
		h.want("a:v2* b:v2 c:work*")
	})
}

func TestAnOperatorsPullSparesAnOriginalThatIsMadeDuringTheDownload(t *testing.T) {
	for holder, want := range map[string]string{"a": "a:work* b:work c:work", "b": "a:v2* b:work* c:v2", "c": "a:v2* b:v2 c:work*"} {
		t.Run("on "+holder, func(t *testing.T) {
			withSources(t, func(h sourcesHouse) {
				h.pull(h.a)
				h.publish("v2")
				h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 2 << 10})
				var pulling sync.WaitGroup
				pulling.Go(func() { h.pullForCluster(h.b, asOwner(h.b)...) })

				time.Sleep(10 * time.Second)
				h.makeDirectly(h.cluster.Node(holder), "work")
				pulling.Wait()
				time.Sleep(time.Minute)
				h.want(want)
			})
		})
	}
}

func TestAReplicaThatIsDeletedDuringItsUpdateDoesNotReturn(t *testing.T) {
	eachCase(t, map[string]time.Duration{"early": 5 * time.Second, "at the last moment": 31 * time.Second}, func(h sourcesHouse, at time.Duration) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.publish("v2")
		h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 2 << 10})
		var pulling sync.WaitGroup
		pulling.Go(func() { h.pullForCluster(h.b, asOwner(h.b)...) })

		time.Sleep(at)
		h.rmDirectly(h.c)
		pulling.Wait()
		h.want("a:v2* b:v2")
	})
}

func TestANamedNodeTakesThePlaceOfAMissingReplica(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.rmDirectly(h.c)
		h.want("a:v1* b:v1")

		expect(h.T, 200, h.a.Ask("PUT", placementPath, `{"also":["c"]}`))
		h.want("a:v1* b:v1 c:v1")
	})
}

func TestAnUpdateAsksBeforeItReplacesWorkThatHasOutlivedADeletion(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.makeDirectly(h.a, "work")
		h.want("a:work* b:work c:work")
		h.b.Isolate()
		time.Sleep(time.Minute)
		servedBy(h.T, "b", h.b.Generate("m", "Hi"))
		h.rm(h.a, 200)
		h.b.Rejoin()
		h.want("b:work*")

		h.wantText(h.c.Ask("POST", "/api/v1/updates", `{"models":["m"]}`).Body, `"needs_confirmation":true`)
		h.want("b:work*")
	})
}

func TestADeletedModelStaysAwayAfterItsPullHasFailedOnAFullDisk(t *testing.T) {
	var isFull atomic.Bool
	disk := func(s *clustertest.Setup) {
		s.WrapEngine = func(engine http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if isFull.Load() && r.URL.Path == "/api/pull" {
					http.Error(w, `{"error":"write blobs/sha256-0-partial: no space left on device"}`, http.StatusInternalServerError)
					return
				}
				engine.ServeHTTP(w, r)
			})
		}
	}

	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.rm(h.c, 200)

		isFull.Store(true)
		h.wantText(h.pullForCluster(h.c).Body, "space")
		isFull.Store(false)
		time.Sleep(10 * time.Minute)
		h.want("a:v1* b:v1")
	}, disk)
}

func TestAPullRightAfterADirectDeletionBringsTheNewVersion(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.want("a:v1* b:v1 c:v1")
		h.publish("v2")
		h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 2 << 10})
		h.rmDirectly(h.a)
		h.pull(h.a)
		h.wantText(h.stores(), "a:v2*")
	})
}

func TestACallerWithoutAKeyChangesNoOtherMachinesOriginal(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.publish("v2")
		h.wantText(h.pullForCluster(h.b).Body, "nothing was changed", "belongs to a")
		h.wantText(h.pullForCluster(h.a).Body, "nothing was changed", "belongs to a")
		expect(h.T, 409, h.a.Ask("DELETE", "/api/delete", pullBody, cluster.UnaddressedHeader, "1"))

		noKey := []string{"Authorization", ""}
		expect(h.T, 403, h.b.Ask("POST", "/api/v1/updates", `{"models":["m"]}`, noKey...))
		expect(h.T, 403, h.b.Ask("PUT", placementPath, `{"remove":"a"}`, noKey...))
		expect(h.T, 403, h.b.Ask("POST", "/api/v1/models/m/delete", `{"replicas":[]}`, noKey...))
		h.want("a:v1* b:v1 c:v1")
	})
}

func TestACallerWithoutAKeyCountsAsAnOperatorIfTheOwnerHasSaidSo(t *testing.T) {
	for _, mode := range []string{config.AccessTrusted, config.AccessOpen} {
		t.Run(mode, func(t *testing.T) {
			withSources(t, func(h sourcesHouse) {
				h.pull(h.a)
				h.publish("v2")
				expect(h.T, 200, h.pullForCluster(h.b))
				h.want("a:v2* b:v2 c:v2")
				expect(h.T, 200, h.b.Ask("PUT", placementPath, `{"remove":"a"}`, "Authorization", ""))
				h.wantOn("bc")
			}, func(s *clustertest.Setup) { s.Config.Access.Mode = mode })
		})
	}
}

func TestTheClustersModelFollowsAnyCommandForTheClusterAndNoneForAMachine(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		expect(h.T, 200, h.pullForCluster(h.a))
		h.want("a:v1 b:v1 c:v1")
		h.publish("v2")
		expect(h.T, 200, h.pullForCluster(h.b))
		h.want("a:v2 b:v2 c:v2")

		h.publish("v3")
		h.pull(h.a)
		h.want("a:v3* b:v2 c:v2")
		h.rm(h.a, 200)
		h.want("b:v2 c:v2")
		expect(h.T, 200, h.a.Ask("DELETE", "/api/delete", pullBody, cluster.UnaddressedHeader, "1"))
		h.want("")
	})
}

func TestACreateForTheClusterFailsIfAMachineOwnsTheName(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		for _, entry := range []*clustertest.Node{h.a, h.b} {
			body := `{"model":"m","from":"m","system":"work","stream":false}`
			expect(h.T, 409, entry.Ask("POST", "/api/create", body, append(asOwner(entry), cluster.UnaddressedHeader, "1")...))
		}
		h.want("a:v1* b:v1 c:v1")
	})
}

func TestAWithdrawnPullLeavesAModelWithItsSource(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.publish("v2")
		h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 100})
		var pulling sync.WaitGroup
		pulling.Go(func() { h.b.Ask("POST", downloadPath, `{}`) })
		time.Sleep(10 * time.Second)
		if got := h.versions[h.desired().Digest]; got != "v2" {
			h.Errorf("got the agreed version %q during the download, want v2", got)
		}

		h.b.Ask("DELETE", downloadPath, "")
		pulling.Wait()
		h.want("a:v1* b:v1 c:v1")
		h.rm(h.source(h.a), 200)
		h.want("")
	})
}

func TestOfTwoVersionsThatAreMadeAtOnceEachMachineKeepsItsOwn(t *testing.T) {
	eachCase(t, map[string]bool{"with a quorum": false, "while they are cut off": true}, func(h sourcesHouse, isCutOff bool) {
		if isCutOff {
			h.a.Isolate()
			h.b.Isolate()
			time.Sleep(time.Minute)
		}

		var copying sync.WaitGroup
		for _, n := range []*clustertest.Node{h.a, h.b} {
			digest, err := enginetest.WriteModel(n.Config.Engine.ModelsDir, "of-"+n.Name, 64<<10, uint64(n.Name[0]))
			h.must(err)
			h.versions[digest] = "of-" + n.Name
		}
		time.Sleep(time.Minute)
		for _, n := range []*clustertest.Node{h.a, h.b} {
			copying.Go(func() { n.Ask("POST", "/api/copy", `{"source":"of-`+n.Name+`","destination":"m"}`) })
		}
		copying.Wait()
		h.cluster.Heal()

		// Either one may win, or neither.
		time.Sleep(2 * time.Minute)
		want := "a:of-a* b:of-b*"
		if h.desired().Digest != "" {
			want += " c:of-" + h.source(h.a, h.b).Name
		}
		h.want(want)
	})
}

func TestOfTwoVersionsThatArePulledAtOnceEachMachineKeepsItsOwn(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 4 << 10})
		var pulling sync.WaitGroup
		pulling.Go(func() { h.a.Ask("POST", "/api/pull", pullBody) })
		time.Sleep(time.Second)
		h.publish("v2")
		h.pull(h.b)
		pulling.Wait()

		copied := map[*clustertest.Node]string{h.a: "v1", h.b: "v2"}[h.source(h.a, h.b)]
		h.want("a:v1* b:v2* c:" + copied)
	})
}

func TestAPullAtTheSourceWithoutAQuorumReachesTheReplicasLater(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.b, h.c)
		expect(h.T, 503, h.a.Ask("DELETE", "/api/v1/models/m", ""))
		h.publish("v2")
		for range 2 {
			h.pull(h.a)
		}
		h.start(h.b, h.c)
		h.want("a:v2* b:v2 c:v2")
	})
}

func TestADamagedRecordCostsNoModel(t *testing.T) {
	eachCase(t, map[string]string{
		"cut off":         `{"m:latest":{"deletes":true,"pla`,
		"without content": `{"m:latest":{"deletes":true}}`,
	}, func(h sourcesHouse, content string) {
		h.pull(h.a)
		for n, file := range map[*clustertest.Node]string{h.a: "deferred.json", h.b: "placed.json"} {
			n.Stop()
			h.must(os.WriteFile(filepath.Join(n.Config.Node.DataDir, "spool", file), []byte(content), 0o600))
		}
		h.start(h.a, h.b)
		h.want("a:v1* b:v1* c:v1")

		h.rm(h.a, 200)
		h.want("b:v1* c:v1")
	})
}

func TestAModelThatIsRestoredWithoutItsSourceGetsANewOne(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		backup := expect(h.T, 200, h.a.Ask("POST", "/api/v1/backup", "")).Body
		folder := h.b.Config.Engine.ModelsDir
		for _, n := range h.cluster.Nodes() {
			n.Stop()
		}

		rebuilt := h.cluster.Add(func(s *clustertest.Setup) {
			s.Alone = true
			s.Engine.Folder = folder
		})
		h.cluster.AwaitSettled()
		h.wantText(expect(h.T, 200, rebuilt.Ask("POST", "/api/v1/restore?force=true", backup)).Body, `"add"`)
		h.source(rebuilt)
		if !h.desired().Stays {
			h.Error("got a model that goes with its new source, want one that stays")
		}
	})
}

func TestOllamaRunPullsAnOfflineModelOnlyIfTheRegistryHasTheSameVersion(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.pull(h.a)
		h.powerOff(h.a)
		expect(h.T, 404, h.b.Ask("POST", "/api/show", `{"model":"m"}`, "User-Agent", "ollama/0.40.4"))
		h.publish("v2")
		time.Sleep(time.Minute)
		if r := h.b.Ask("POST", "/api/show", `{"model":"m"}`, "User-Agent", "ollama/0.40.4"); r.Status == 404 {
			h.Errorf("got %v, want a status that makes `ollama run` pull nothing", r)
		}
	}, func(s *clustertest.Setup) { s.Config.Models.Replicas = 1 })
}

func TestAModelThatWasJustMadeInOllamaServesAtOnceBesideAnOfflineNamesake(t *testing.T) {
	withSources(t, func(h sourcesHouse) {
		h.makeDirectly(h.b, "theirs")
		time.Sleep(idleNews)
		h.b.Stop()
		time.Sleep(idleNews)
		h.a.Ask("GET", "/api/tags", "")

		h.makeDirectly(h.a, "mine")
		servedBy(h.T, "a", h.a.Generate("m", "hello"))
	})
}
