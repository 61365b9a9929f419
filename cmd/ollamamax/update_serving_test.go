package main

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// generatesEvery sets the time between two tokens of a node's engine.
func generatesEvery(gap time.Duration) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.TokenGap = gap }
}

// Node a downloads, and has the new version long before b. The requests must stay on the GPU, whichever of them has it.
func TestRequestsStayOnTheGPUThroughoutAnUpdate(t *testing.T) {
	for name, pc := range map[string]string{"the PC is updated first": "a", "the NAS is updated first": "b"} {
		t.Run(name, func(t *testing.T) {
			hardware := []clustertest.Option{
				generatesEvery(time.Second),
				clustertest.Only(pc, clustertest.GPU(12), generatesEvery(10*time.Millisecond)),
			}
			simulateLibrary(t, func(l *library) {
				l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				for _, action := range []string{"drain", "undrain"} { // an engine whose speed is unknown would be tried when the link is full
					command(l.t, l.a, action+" "+pc, 0)
					for i := range 15 {
						l.prompt(i)
					}
				}
				second := l.publish("m", 2)
				l.Registry().Set(registrytest.Faults{BytesPerSecond: 40 << 10})
				l.Net.SetLink(l.a.Host, l.b.Host, memnet.Link{Latency: time.Millisecond, Bandwidth: 12 << 10})

				ended := make(chan int, 1)
				go func() { status, _ := askNode(l.t, l.a, "update"); ended <- status }()
				whileMixed := 0
				for i, afterwards := 0, 0; afterwards < 30; i++ {
					if r := l.prompt(i); r.Status != http.StatusOK || r.Node != pc {
						l.t.Errorf("request %d has status %d from %q, want 200 from %s", i, r.Status, r.Node, pc)
					}
					if l.digestOn(l.a, "m") == second && l.digestOn(l.b, "m") != second {
						whileMixed++
					}
					afterwards += len(ended)
				}
				if status := <-ended; status != 0 || whileMixed < 10 {
					l.t.Errorf("the update has status %d, and %d requests came while only a had the new version", status, whileMixed)
				}
				l.want("m", second, second, "")
			}, hardware...)
		})
	}
}

// prompt sends the i-th request of a series, which goes through all nodes in turn.
func (l *library) prompt(i int) clustertest.Response {
	time.Sleep(300 * time.Millisecond)
	nodes := l.Nodes()
	return nodes[i%len(nodes)].Generate("m", fmt.Sprint("prompt ", i))
}

// laterOllama is newer than the fake engine's version.
const laterOllama = "0.99.0"

// reportsVersion makes a node's engine claim to be laterOllama while upgraded is true.
func reportsVersion(upgraded *atomic.Bool) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(engine http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/api/version" && upgraded.Load() {
					fmt.Fprintf(w, `{"version":%q}`, laterOllama)
					return
				}
				engine.ServeHTTP(w, r)
			})
		}
	}
}

func (l *library) publishForNewOllama(name string, edition uint64) (digest string) {
	l.t.Helper()
	digest, err := enginetest.WriteModelRequiring(l.Registry().Dir, name, editionSize, edition, laterOllama)
	if err != nil {
		l.t.Fatal(err)
	}
	return digest
}

func TestAnUpdateNamesTheNodeWhoseOllamaIsTooOld(t *testing.T) {
	var aUpgraded, bUpgraded atomic.Bool
	aUpgraded.Store(true)
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a,b", 0)
		second := l.publishForNewOllama("m", 2)
		tr.run(l.c, "update --check", 0)
		tr.run(l.c, "update", 0, laterOllama)
		l.want("m", second, first, "")
		tr.run(l.c, "update --check", 0)
		wantServed(l.t, l.c, "m", l.a)

		l.a.StopEngine()
		time.Sleep(20 * time.Second)
		wantServed(l.t, l.c, "m", l.b)
		l.a.StartEngine()

		l.b.StopEngine()
		bUpgraded.Store(true)
		time.Sleep(20 * time.Second)
		l.b.StartEngine()
		l.want("m", second, second, "")
	}, clustertest.Only("a", reportsVersion(&aUpgraded)), clustertest.Only("b", reportsVersion(&bUpgraded)))
}

func TestAnUpdateChangesNothingIfEveryOllamaIsTooOld(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes a,b", 0)
		l.publishForNewOllama("m", 2)
		sent := l.Registry().Total()
		tr.run(l.c, "update --check", 0)
		tr.run(l.c, "update", 1, laterOllama)
		l.want("m", first, first, "")
		wantStatus(l.t, l.c.Generate("m", "x"), http.StatusOK)
		if desired := l.model("m").Get("wanted.digest").Str; desired != first {
			l.t.Errorf("the desired version is %.8s, want %.8s", desired, first)
		}
		if sent = l.Registry().Total() - sent; sent > configReads {
			l.t.Errorf("the registry has sent %d bytes of a version that no node can run", sent)
		}
	})
}
