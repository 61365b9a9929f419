package models

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// pullWays are the pulls that keep an original.
var pullWays = map[string]struct {
	caller  cluster.Caller
	request Request
}{
	"ollamamax pull": {request: Request{OpenPlacement: true}},
	"connect":        {caller: cluster.Caller{Unaddressed: true}, request: Request{Here: true}},
}

// pullAs returns the output of a pull.
func (n *member) pullAs(ctx context.Context, caller cluster.Caller, request Request, name string) (output string, err error) {
	request.Name = name
	err = n.Pull(cluster.WithCaller(ctx, caller), request, func(record []byte) error {
		output += string(record)
		return nil
	})
	return output, err
}

// withOriginal returns a node of a cluster of two. It has an imported model of that name.
func withOriginal(t *testing.T, name string) (*member, manifest.Manifest) {
	g := newGroup(t, "a", "b")
	var original manifest.Manifest
	nodes := g.start(func(n *member) {
		if n.id == "a" {
			original = n.file(name, some(2000, 7), some(200, 8))
		}
	})
	return nodes[0], original
}

func (n *member) expectNames(want ...string) {
	n.g.t.Helper()
	listed, err := n.list(n.g.t.Context())
	var got []string
	for _, model := range listed {
		got = append(got, model.Name)
	}
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		n.g.t.Errorf("the models of %s differ (-want +got):\n%s%v", n.id, diff, err)
	}
}

// withdraw deletes a model's files from the registry.
func (g *group) withdraw(model manifest.Manifest) {
	g.t.Helper()
	for _, b := range model.Blobs {
		if err := os.RemoveAll(filepath.Join(g.registryDir, "blobs", "sha256-"+b.Digest)); err != nil {
			g.t.Fatal(err)
		}
	}
}

// eachPullWay runs a test for each way to pull.
func eachPullWay(t *testing.T, test func(t *testing.T, pull func(n *member, name string) (string, error))) {
	for name, way := range pullWays {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				test(t, func(n *member, name string) (string, error) {
					return n.pullAs(t.Context(), way.caller, way.request, name)
				})
			})
		})
	}
}

func TestAPullThatReplacesNothingLeavesNoKeptTag(t *testing.T) {
	for registry, faults := range map[string]registrytest.Faults{
		"lacks the name":    {},
		"is down":           {Status: http.StatusBadGateway},
		"is silent":         {Silent: true},
		"sends wrong files": {Lie: true},
	} {
		t.Run(registry, func(t *testing.T) {
			eachPullWay(t, func(t *testing.T, pull func(*member, string) (string, error)) {
				n, original := withOriginal(t, "m")
				if faults.Lie {
					n.g.publish("m", some(3000, 1), some(300, 2))
				}
				n.g.registry.Set(faults)

				_, _ = pull(n, "m")
				if held, _ := n.localModel("m:latest"); held.Digest != original.Model {
					t.Errorf("got the version %.8q, want the original %.8q", held.Digest, original.Model)
				}
				n.expectNames("m:latest")
			})
		})
	}
}

func TestAnOriginalIsKeptIfTheRegistryFailsToConfirmIt(t *testing.T) {
	for _, confirms := range []bool{true, false} {
		t.Run(map[bool]string{true: "confirmed", false: "no response"}[confirms], func(t *testing.T) {
			eachPullWay(t, func(t *testing.T, pull func(*member, string) (string, error)) {
				g := newGroup(t, "a", "b")
				old := g.publish("m", some(2000, 7), some(200, 8))
				g.publish("m", some(3000, 1), some(300, 2))
				hangs := func(_ http.ResponseWriter, r *http.Request, _ bool) bool {
					if confirms || !strings.HasSuffix(r.URL.Path, old.Blobs[0].Digest) {
						return false
					}
					<-r.Context().Done()
					return true
				}
				n := g.guarded(hangs, func(n *member) { n.file("m", some(2000, 7), some(200, 8)) })[0]

				if _, err := pull(n, "m"); err != nil {
					t.Fatal(err)
				}
				if confirms {
					n.expectNames("m:latest")
				} else {
					n.holdsStill("m:latest-original", old)
				}
			})
		})
	}
}

func TestAPullKeepsAnOriginalInAClusterOfOneNode(t *testing.T) {
	eachPullWay(t, func(t *testing.T, pull func(*member, string) (string, error)) {
		g := newGroup(t, "a")
		latest := g.publish("m", some(3000, 1), some(300, 2))
		var original manifest.Manifest
		n := g.start(func(n *member) { original = n.file("m", some(2000, 7), some(200, 8)) })[0]

		if _, err := pull(n, "m"); err != nil {
			t.Fatal(err)
		}
		n.holdsStill("m", latest)
		n.holdsStill("m:latest-original", original)
	})
}

func TestACancelledPullLeavesNoKeptTag(t *testing.T) {
	for name, tc := range map[string]struct {
		caller  cluster.Caller
		request Request
	}{
		"ollamamax pull": pullWays["ollamamax pull"],
		"connect":        pullWays["connect"],
		"the web UI":     {request: Request{OpenPlacement: true, Detach: true}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				n, original := withOriginal(t, "m")
				n.g.publish("m", some(30000, 1), some(300, 2))
				n.g.registry.Set(registrytest.Faults{BytesPerSecond: 200})
				var pulling sync.WaitGroup
				pulling.Go(func() { _, _ = n.pullAs(t.Context(), tc.caller, tc.request, "m") })

				time.Sleep(20 * time.Second)
				n.expectNames("m:latest", "m:latest-original")
				if err := n.CancelPull(t.Context(), "m"); err != nil {
					t.Fatal(err)
				}
				pulling.Wait()

				time.Sleep(4 * time.Minute)
				if held, _ := n.localModel("m:latest"); held.Digest != original.Model {
					t.Errorf("got the version %.8q, want the original %.8q", held.Digest, original.Model)
				}
				n.expectNames("m:latest")
			})
		})
	}
}
