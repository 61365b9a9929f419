package models

import (
	"context"
	"errors"
	"net/http"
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

// pullWays are an operator's pulls for the cluster.
var pullWays = map[string]struct {
	caller  cluster.Caller
	request Request
}{
	"ollamamax pull": {caller: cluster.Caller{Role: cluster.RoleOperator}, request: Request{OpenPlacement: true}},
	"connect":        {caller: cluster.Caller{Role: cluster.RoleOperator, Unaddressed: true}, request: Request{Here: true}},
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

func TestAPullForTheClusterSparesAnOriginalIfTheRegistryFails(t *testing.T) {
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

func TestAPullForTheClusterReplacesAnOriginalOnlyIfTheRegistryConfirmsItsFiles(t *testing.T) {
	for _, confirms := range []bool{true, false} {
		t.Run(map[bool]string{true: "confirmed", false: "no response"}[confirms], func(t *testing.T) {
			eachPullWay(t, func(t *testing.T, pull func(*member, string) (string, error)) {
				g := newGroup(t, "a", "b")
				old := g.publish("m", some(2000, 7), some(200, 8))
				latest := g.publish("m", some(3000, 1), some(300, 2))
				hangs := func(_ http.ResponseWriter, r *http.Request, _ bool) bool {
					if confirms || !strings.HasSuffix(r.URL.Path, old.Blobs[0].Digest) {
						return false
					}
					<-r.Context().Done()
					return true
				}
				n := g.guarded(hangs, func(n *member) { n.file("m", some(2000, 7), some(200, 8)) })[0]

				want, wantErr := old, cluster.ErrTheirs
				if confirms {
					want, wantErr = latest, nil
				}
				if _, err := pull(n, "m"); !errors.Is(err, wantErr) {
					t.Errorf("got %v, want %v", err, wantErr)
				}
				n.hasSoon("m", want)
			})
		})
	}
}

func TestAPullForTheClusterSparesAnImportedModel(t *testing.T) {
	for setUp, prepare := range map[string]func(*member){
		"as usual":         func(*member) {},
		"on a manual node": func(n *member) { setManual(n.Models, true) },
		"without a quorum": func(n *member) { n.g.setCut(true) },
	} {
		t.Run(setUp, func(t *testing.T) {
			eachPullWay(t, func(t *testing.T, pull func(*member, string) (string, error)) {
				n, original := withOriginal(t, "m")
				prepare(n)
				n.g.publish("m", some(3000, 1), some(300, 2))

				if _, err := pull(n, "m"); !errors.Is(err, cluster.ErrTheirs) {
					t.Errorf("got %v, want a refusal", err)
				}
				time.Sleep(time.Minute)
				n.holdsStill("m", original)
				n.g.members["b"].expectNames()
			})
		})
	}
}

func TestACancelledPullGivesAModelBackToItsSource(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		old := g.publish("m", some(3000, 1), some(300, 2))
		must(t, n[0].pullHere("m"))
		n[1].hasSoon("m", old)
		g.publish("m", some(30000, 3), some(300, 4))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 200})
		way := pullWays["ollamamax pull"]
		var pulling sync.WaitGroup
		pulling.Go(func() { _, _ = n[1].pullAs(t.Context(), way.caller, way.request, "m") })

		time.Sleep(20 * time.Second)
		must(t, n[1].CancelPull(t.Context(), "m"))
		pulling.Wait()
		time.Sleep(4 * time.Minute)
		if got, _ := g.agreed().DesiredModel("m"); got.Digest != old.Model || got.Source != "a" || got.Stays || len(got.Replaces) > 0 {
			t.Errorf("got the agreement %+v, want the old version with the source a, which takes its replicas along", got)
		}
		if held, _ := n[0].localModel("m:latest"); held.Digest != old.Model {
			t.Errorf("got the version %.8q, want the original %.8q", held.Digest, old.Model)
		}
	})
}
