package placement_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestKeptNamesEveryExcludedReplicaThatNoPlanRemoves(t *testing.T) {
	const byUser = "a: it is an original (true)"
	for name, tc := range map[string]struct {
		w    cluster.Desired
		a, b *cluster.Node
		want string
	}{
		"another node is named":     {want(1, only("b")), node("a", with(right), addedByUser), node("b", with(right)), byUser},
		"before the copy has begun": {want(1, only("b")), node("a", with(right), addedByUser), node("b"), byUser},
		"a label":                   {want(1, labelled("k", "v")), node("a", with(right), addedByUser), node("b", with(right), label("k", "v")), byUser},
		"a lower count":             {want(1), node("a", with(right), addedByUser, memory(8*gb, gb)), node("b", with(right), addedByUser), byUser},
		"the managed one goes":      {want(1), node("a", with(right), addedByUser), node("b", with(right)), ""},
		"a managed one is excluded": {want(1, only("b")), node("a", with(right)), node("b", with(right)), ""},
		"both are desired":          {want(2), node("a", with(right), addedByUser), node("b", with(right), addedByUser), ""},
		"every node":                {want(cluster.EveryNode), node("a", with(right), addedByUser), node("b", with(right)), ""},
		"pinned":                    {want(1, only("b"), pinned), node("a", with(right)), node("b", with(right)), "a: the model is pinned (true)"},
		"drained":                   {want(1, only("b")), node("a", with(right), state(cluster.Drained)), node("b", with(right)), "a: its node is drained (true)"},
		"loaded": {
			want(1), node("a", with(right), loaded(time.Hour), memory(8*gb, gb)), node("b", with(right), addedByUser),
			"a: a keep-alive keeps the model loaded there for now (true)",
		},
		"loaded and excluded": {want(1, only("b")), node("a", with(right), loaded(time.Hour)), node("b", with(right)), ""},
		"loaded by a preload": {want(1, preloaded), node("a", with(right), loaded(time.Hour)), node("b", with(right), loaded(time.Hour), addedByUser), ""},
		"another version": {
			want(1, only("b")), node("a", with(wrong), addedByUser), node("b", with(right)),
			"a: it is an original, and a different version of the model (false)",
		},
		"only weights would remain": {
			want(1, only("b")), node("a", with(right)), node("b", weights(right)),
			"a: no other Ollama will have the model, and a llama-server gets only its weights (false)",
		},
		"another engine": {want(1, only("b")), node("a", with(""), addedByUser, llama), node("b", with(right)), "a: its engine cannot delete models (false)"},
	} {
		t.Run(name, func(t *testing.T) {
			in, got := input(tc.w, tc.a, tc.b), ""
			plan := placement.Plan(placement.Config{}, in)
			for _, k := range placement.Kept(placement.Config{}, in, tc.w) {
				got += fmt.Sprintf("%s: %s (%v)", k.Node.Name, k.Why, k.Removable)
				if slices.ContainsFunc(plan, func(a placement.Action) bool { return a.Kind == placement.Remove && a.Node == k.Node.ID }) {
					t.Errorf("the plan removes the kept replica on %s", k.Node.Name)
				}
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestWithoutKeepsARemovedReplicaFromComingBack(t *testing.T) {
	for name, tc := range map[string]struct {
		w    cluster.Desired
		c    *cluster.Node // a and b have the model, and a loses it
		want string
	}{
		"a count":             {want(2), node("c"), `{"model":"M","replicas":1}`},
		"every node":          {want(cluster.EveryNode), node("c", with(right)), `{"model":"M","replicas":2}`},
		"a surplus":           {want(2), node("c", with(right)), `null`},
		"excluded already":    {want(2, only("b", "c")), node("c"), `null`},
		"a named node":        {want(2, only("a", "b")), node("c"), `{"model":"M","replicas":1,"nodes":["b"]}`},
		"an added node":       {want(2, also("a", "b")), node("c"), `{"model":"M","replicas":1,"nodes":[],"also":["b"]}`},
		"a copy is under way": {want(3), node("c", fetching("m", right)), `{"model":"M","replicas":2}`},
		"a node is long gone": {want(3), node("c", with(right), condition(cluster.Dead)), `{"model":"M","replicas":1}`},
		"the only named node": {want(1, only("a")), node("c"), "impossible"},
	} {
		change, possible := placement.Without(placement.Config{}, input(tc.w, node("a", with(right)), node("b", with(right)), tc.c), tc.w, "a")
		got, err := json.Marshal(change)
		if !possible {
			got = []byte("impossible")
		}
		if err != nil || string(got) != tc.want {
			t.Errorf("%s: got %s, want %s (%v)", name, got, tc.want, err)
		}
	}
}
