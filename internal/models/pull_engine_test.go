package models

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// keyed is the transport of an engine that signs its requests.
type keyed struct{ next http.RoundTripper }

func (k keyed) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("X-Key", "known")
	return k.next.RoundTrip(r)
}

// guarded makes the group's mirror one that lets a function answer first. Only the engine of node a has a key.
func (g *group) guarded(answers func(w http.ResponseWriter, r *http.Request, hasKey bool) bool, before ...func(*member)) []*member {
	server := g.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !answers(w, r, r.Header.Get("X-Key") != "") {
			g.registry.ServeHTTP(w, r)
		}
	}))
	g.t.Cleanup(server.Close)
	g.cfg.Mirror = server.URL
	return g.start(append(before, func(n *member) {
		if n.id == "a" {
			n.proxy = keyed{g.transport()}
		}
	})...)
}

// refuses answers with a status if the path has a text, and the client no key.
func refuses(status int, path string) func(http.ResponseWriter, *http.Request, bool) bool {
	return func(w http.ResponseWriter, r *http.Request, hasKey bool) bool {
		refused := !hasKey && strings.Contains(r.URL.Path, path)
		if refused {
			w.WriteHeader(status)
		}
		return refused
	}
}

// pullWarning pulls as `ollama pull` does, and returns the warning of its success.
func (n *member) pullWarning(name string) (warning string, err error) {
	err = n.Pull(n.g.t.Context(), Request{Name: name, Here: true}, func(record []byte) error {
		if gjson.GetBytes(record, "status").String() == "success" {
			warning = gjson.GetBytes(record, "warning").String()
		}
		return nil
	})
	return warning, err
}

func TestTheEnginePullsWhatTheClusterCannotAndTheClusterCopiesIt(t *testing.T) {
	lies := func(w http.ResponseWriter, r *http.Request, hasKey bool) bool {
		if !hasKey {
			fmt.Fprint(w, "<html>Please log in to this network")
		}
		return !hasKey
	}
	for name, answers := range map[string]func(http.ResponseWriter, *http.Request, bool) bool{
		"private":                refuses(http.StatusUnauthorized, "/"),
		"private and hidden":     refuses(http.StatusNotFound, "/"),
		"only blobs are refused": refuses(http.StatusForbidden, "/blobs/"),
		"a portal answers":       lies,
	} {
		for _, detach := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", detached ", detach), func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					g := newGroup(t, "a", "b")
					all := g.guarded(answers)
					for seed := range byte(2) { // the second one is an update
						m := g.publish("m", some(3000, seed), some(30, 9+seed))
						if err := all[0].Pull(t.Context(), Request{Name: "m", Here: !detach, OpenPlacement: true, Detach: detach}, func([]byte) error { return nil }); err != nil {
							t.Fatal(err)
						}
						all[0].hasSoon("m", m)
						all[1].hasSoon("m", m)
						if err := g.once(m); err != nil {
							t.Error(err)
						}
						until(t, "that only the model's own name is left", func() bool {
							held, _ := all[0].list(t.Context())
							return len(held) == 1 && len(all[0].Transfers())+len(all[1].Transfers()) == 0
						})
						until(t, "an original only after `ollama pull`", func() bool { return (all[0].kindOf("m") == "spare") == detach })
					}
				})
			})
		}
	}
}

func TestAnOperatorsPrivateModelEndsUpOnlyWhereItIsDesired(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.guarded(refuses(http.StatusUnauthorized, "/"))
		m := g.publish("m", some(3000, 1), some(30, 2))
		if err := all[0].Pull(t.Context(), Request{Name: "m", Nodes: &[]cluster.NodeID{"b"}}, func([]byte) error { return nil }); err != nil {
			t.Fatal(err)
		}
		all[1].hasSoon("m", m)
		if own, here := all[0].localModel("m:latest"); here && !all[0].Placed(own) {
			t.Error("the cluster may not remove the copy that only passed through")
		}
		if desired, _ := all[0].deps.State().DesiredModel("m"); desired.IsResolved() {
			t.Error("a model that needs a login counts as public")
		}
	})
}

func TestAnOperatorsPullLeavesAUsersModelAlone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.guarded(refuses(http.StatusUnauthorized, "/"))[0]
		own := a.write("m", 1000, 1)
		a.refresh(t.Context())
		g.publish("m", some(3000, 1), some(30, 2))
		_ = a.pull("m", 1) // either result will do
		if err := a.has("m", own); err != nil {
			t.Error(err)
		}
	})
}

func TestAPullWithoutTheRegistryWarnsThatTheModelMayBeOld(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.start()[0]
		g.publish("m", some(3000, 1), some(30, 2))
		if warning, err := a.pullWarning("m"); err != nil || warning != "" {
			t.Fatalf("%q, %v", warning, err)
		}
		g.upstream.Close()
		if warning, err := a.pullWarning("m"); err != nil || !strings.Contains(warning, "may not be the latest") {
			t.Errorf("%q, %v", warning, err)
		}
		if _, err := a.pullWarning("other"); err == nil || !strings.HasSuffix(err.Error(), "check the network and try again") {
			t.Errorf("a model that nobody has: %v", err)
		}
	})
}

func TestALeadersRefusalDoesNotStopAUsersPull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.start()[0]
		m := g.publish("m", some(3000, 1), some(30, 2))
		g.mu.Lock()
		g.refusal = cluster.Explained(cluster.ErrTooLarge, "needs 20 GB of memory") // as the leader of 466aa22
		g.mu.Unlock()
		var said []byte
		err := a.Pull(t.Context(), Request{Name: "m", OpenPlacement: true}, func(record []byte) error { said = record; return nil })
		if err != nil || !strings.Contains(string(said), "needs 20 GB") {
			t.Errorf("%s, %v", said, err)
		}
		if w, _ := g.agreed().DesiredModel("m"); w.Digest != m.Model {
			t.Errorf("wanted: %+v", w)
		}
	})
}

func TestAFullDataDiskDoesNotStopAPullToAnUnknownDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(3000, 1), some(30, 2))
		g.cfg.DiskReserveBytes = 1 << 62
		a := g.start()[0]
		if err := errors.Join(a.pullHere("m"), a.has("m", m)); err != nil {
			t.Error(err)
		}
	})
}

func TestACancelledPullEndsAndIsNotTriedInAnotherWay(t *testing.T) {
	for name, private := range map[string]bool{"the cluster's": false, "the engine's": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				var byEngine, waiting atomic.Bool
				a := g.guarded(func(w http.ResponseWriter, r *http.Request, hasKey bool) bool {
					byEngine.Store(byEngine.Load() || hasKey)
					if private && !hasKey || !strings.Contains(r.URL.Path, "/blobs/") {
						return private && refuses(http.StatusUnauthorized, "/")(w, r, hasKey)
					}
					waiting.Store(true)
					<-r.Context().Done()
					return true
				})[0]
				g.publish("m", some(3000, 1), some(30, 2))
				ended := make(chan error, 1)
				go func() {
					ended <- a.Pull(t.Context(), Request{Name: "m", OpenPlacement: true}, func([]byte) error { return nil })
				}()
				until(t, "the download", waiting.Load)
				if err := a.CancelOn(t.Context(), "a", a.Transfers()[0].ID); err != nil {
					t.Fatal(err)
				}
				if err := <-ended; err == nil || byEngine.Load() != private {
					t.Errorf("%v; the engine was asked: %v", err, byEngine.Load())
				}
			})
		})
	}
}

// publishVariants gives the name m a list of two variants, and returns them. Whoever has a key gets the variant for MLX at once: the fake
// engine knows no lists.
func (g *group) publishVariants(before ...func(*member)) (all []*member, gguf, mlx manifest.Manifest) {
	dir := g.t.TempDir()
	g.registry = registrytest.New(dir)
	gguf, mlx = g.publish("gguf", some(3000, 1), some(30, 2)), g.publish("m", some(3000, 3), some(30, 4))
	for name, m := range map[string]manifest.Manifest{"gguf": gguf, "m": mlx} {
		data, err := os.ReadFile(filepath.Join(dir, "manifests", manifest.DefaultHost, "library", name, "latest"))
		if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "blobs", "sha256-"+m.Model), data, 0o600)); err != nil {
			g.t.Fatal(err)
		}
	}
	return g.guarded(func(w http.ResponseWriter, r *http.Request, hasKey bool) bool {
		listed := strings.Contains(r.Header.Get("Accept"), manifest.ListMediaType)
		if listed {
			fmt.Fprintf(w, `{"mediaType":%q,"manifests":[{"digest":"sha256:%s","runner":"mlx"},{"digest":"sha256:%s","runner":"llamacpp"}]}`,
				manifest.ListMediaType, mlx.Model, gguf.Model)
		}
		return listed
	}, before...), gguf, mlx
}

func TestAMacGetsItsVariantAndTheClusterKeepsTheGGUF(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all, gguf, mlx := g.publishVariants(func(n *member) { n.os = map[cluster.NodeID]string{"a": "darwin", "b": "linux"}[n.id] })
		if err := all[0].Pull(t.Context(), Request{Name: "m", Nodes: &[]cluster.NodeID{"b"}}, func([]byte) error { return nil }); err != nil {
			t.Fatal(err)
		}
		all[1].hasSoon("m", gguf)
		if err := all[0].pullHere("m"); err != nil {
			t.Fatal(err)
		}
		all[0].hasSoon("m", mlx)
		w, _ := g.agreed().DesiredModel("m")
		if err := all[0].InRegistry(t.Context(), w); w.Digest != gguf.Model || err != nil {
			t.Errorf("wanted: %+v, %v", w, err)
		}
		w.Digest = strings.Repeat("a", 64)
		if all[0].InRegistry(t.Context(), w) == nil {
			t.Error("the registry is said to have any digest")
		}
	})
}

func TestANodeWithoutOllamaSaysWhereToPullAPrivateModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.guarded(refuses(http.StatusUnauthorized, "/"), func(n *member) { n.noOllama = n.id == "b" })
		if err := all[1].pullHere("m"); err == nil || !strings.Contains(err.Error(), "pull it on a") {
			t.Error(err)
		}
	})
}
