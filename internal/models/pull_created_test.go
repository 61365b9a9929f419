package models

import (
	"errors"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// updateAll does what `ollamamax update --yes` does without names.
func (n *member) updateAll() {
	t := n.g.t
	checked, err := n.CheckUpdates(t.Context(), nil, false)
	must(t, err)

	request := api.UpdateRequest{Stream: true}
	for _, u := range checked {
		for _, r := range u.Outdated {
			if r.NeedsConfirmation && !r.Created {
				request.Confirmed = append(request.Confirmed, api.ConfirmedUpdate{Model: u.Model, Node: r.Node, Digest: r.Digest})
			}
		}
	}
	_, err = n.Update(t.Context(), request, nil, func(api.UpdateProgress) error { return nil })
	must(t, err)
	time.Sleep(time.Minute)
}

func TestUpdateYesSparesACreatedModelWhoseOriginalIsGone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		work := n[0].file("m", some(3000, 1), some(300, 2))
		must(t, n[0].created("m", true))
		n[1].hasSoon("m", work)
		g.publish("m", some(3000, 3), some(300, 4))
		n[0].engineDoesDelete("m")
		n[0].updateAll()
		n[1].holdsStill("m", work)
	})
}

func TestUpdateYesSparesACreatedOriginal(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		first := n[0].file("m", some(3000, 1), some(300, 2))
		must(t, n[0].created("m", true))
		n[1].hasSoon("m", first)
		n[1].file("m", some(3000, 5), some(300, 6))
		must(t, n[1].created("m", true))
		time.Sleep(time.Minute)
		_, err := n[1].DeleteForMachine(t.Context(), "m")
		must(t, err)
		g.publish("m", some(3000, 3), some(300, 4))
		n[0].updateAll()
		n[0].holdsStill("m", first)
	})
}

func TestTheWebUIsPullSparesACreatedModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.start()[0]
		work := a.file("m", some(3000, 1), some(300, 2))
		must(t, a.created("m", true))
		g.publish("m", some(3000, 3), some(300, 4))
		if err := a.Pull(t.Context(), Request{Name: "m", OpenPlacement: true}, nil); !errors.Is(err, cluster.ErrTheirs) {
			t.Errorf("the pull ends with %v, want a refusal that the API reports as a conflict", err)
		}
		a.holdsStill("m", work)
	})
}

func TestAPullOverTheReplicaOfACreatedModelSparesItsOriginalThatIsOff(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		work := n[1].file("m", some(3000, 1), some(300, 2))
		must(t, n[1].created("m", true))
		n[0].hasSoon("m", work)
		n[1].stop()
		pulled := g.publish("m", some(3000, 3), some(300, 4))
		must(t, n[0].pullHere("m"))

		g.open(n[1])
		time.Sleep(time.Minute)
		n[0].holdsStill("m", pulled)
		n[1].holdsStill("m", work)
	})
}

func TestAPullOfAnotherMachinesOwnWorkIsProtected(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		work := n[1].file("m", some(3000, 1), some(300, 2))
		n[1].refresh(t.Context())
		n[1].stock.Rescan(t.Context())
		n[1].publish()
		must(t, n[0].pullHere("m"))
		n[0].holdsStill("m", work)
		w, desired := g.agreed().DesiredModel("m")
		if desired && w.Digest == work.Model && !w.Made {
			t.Error("b's own work is agreed as a registry's model with replicas", w.Replicas)
		}
	})
}

func TestAPullWithoutARegistrySparesAnOriginalOfAnotherVersion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		first := n[0].file("m", some(3000, 1), some(300, 2))
		must(t, n[0].created("m", true))
		n[1].hasSoon("m", first)
		second := n[1].file("m", some(3000, 5), some(300, 6))
		must(t, n[1].created("m", true))
		time.Sleep(time.Minute)

		if err := n[1].pullHere("m"); err == nil {
			t.Error("the pull succeeds, want an error as from Ollama alone")
		}
		n[1].holdsStill("m", second)
	})
}

func TestAModelWithAParentCountsAsCreatedUnlessTheRegistryServesItsFiles(t *testing.T) {
	for name, replace := range map[string]func(*member){
		"update": (*member).updateAll,
		"pull": func(n *member) {
			for _, model := range []string{"library", "mine"} {
				_, _ = n.pullAs(n.g.t.Context(), cluster.Caller{Role: cluster.RoleOperator}, Request{OpenPlacement: true}, model)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				a := g.start(func(n *member) { n.parent = "library:q4_K_M" })[0]
				weights := some(3000, 1)
				g.publish("library", weights, some(300, 2))
				a.file("library", weights, some(300, 2))
				work := a.file("mine", weights, some(300, 3))
				a.refresh(t.Context())
				a.stock.Rescan(t.Context())
				latest := g.publish("library", weights, some(300, 4))
				g.publish("mine", weights, some(300, 5))

				replace(a)
				a.hasSoon("library", latest)
				a.holdsStill("mine", work)
			})
		})
	}
}
