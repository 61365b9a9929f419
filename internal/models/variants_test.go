package models

import (
	"context"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// onTheMac returns the Models of a Mac whose owner has pulled q for MLX. A PC holds the GGUF.
func onTheMac(state *cluster.State, placedOnPC bool) *Models {
	holder := func(id cluster.NodeID, m cluster.Model) *cluster.Node {
		return &cluster.Node{ID: id, Name: string(id), Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama)}, Models: []cluster.Model{m}}
	}
	view := cluster.NewView("mac", time.Time{}, []*cluster.Node{
		holder("mac", cluster.Model{Name: "q", Digest: "mlx", Runner: cluster.MLX}),
		holder("pc", cluster.Model{Name: "q", Digest: "gguf", Placed: placedOnPC}),
	})
	view.Leader = "mac"
	m := &Models{deps: Deps{
		Self: "mac", View: func() *cluster.View { return view }, State: func() *cluster.State { return state },
		CatchUp: func(context.Context) error { return nil },
	}}
	m.config.Store(new(Default()))
	return m
}

func TestPlacingAModelWithVariantsAgreesOnTheOneThatAllMachinesRun(t *testing.T) {
	m := onTheMac(cluster.NewState(), false)
	var got cluster.Place
	m.deps.Place = func(_ context.Context, w cluster.PlaceRequest) (cluster.Placed, error) {
		got = w.Place
		return cluster.Placed{}, nil
	}
	if _, err := m.Place(t.Context(), cluster.Place{Model: "q", Pin: new(true)}); err != nil {
		t.Fatal(err)
	}
	if *got.Digest != "gguf" || *got.Replicas != 2 || got.Made {
		t.Errorf("wished: %s, %d copies, made: %v", *got.Digest, *got.Replicas, got.Made)
	}
}
