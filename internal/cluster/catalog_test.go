package cluster

import (
	"testing"
	"time"
)

func TestTheNextViewKeepsTheCatalogOnlyForTheSameNames(t *testing.T) {
	nodes := func(size int64, stored, loaded string) []*Node {
		models := []Model{{Name: "m", Size: size}, {Name: stored}}
		return []*Node{
			{ID: "a", Models: models[:1], Loaded: []Loaded{{Name: stored}}},
			{ID: "b", Models: models, Loaded: []Loaded{{Name: loaded}}},
		}
	}
	first := NewView("a", time.Time{}, nodes(1, "x", "M:latest"))
	if held := first.Holders("m"); len(held) != 2 || held[0].Loaded != nil || held[1].Loaded == nil {
		t.Fatalf("holders: %+v", held)
	}
	same := first.Next("a", time.Time{}, nodes(2, "x", "M:latest"))
	if held := same.Holders("m"); same.catalog != first.catalog || held[0].Model.Size != 2 || held[0].Node != same.Nodes[0] {
		t.Errorf("with the same names: same catalog %v, holders %+v", same.catalog == first.catalog, held)
	}
	if same.holders[same.catalog.numbers["x:latest"]].Load() != nil {
		t.Error("replicas were listed for which nobody has asked")
	}
	other := same.Next("a", time.Time{}, nodes(2, "x", "x"))
	if other.Holders("m")[1].Loaded != nil || other.Holders("x")[0].Loaded == nil {
		t.Error("another loaded model was missed")
	}
	if other.catalog != first.catalog {
		t.Error("another loaded model made a new catalog") // an Ollama reorders them with each request
	}
	if v := same.Next("a", time.Time{}, nodes(2, "y", "M:latest")); len(v.Holders("x")) != 0 || len(v.Holders("y")) != 1 {
		t.Error("another stored model was missed")
	}
	if v := same.Next("a", time.Time{}, nodes(2, "x", "M:latest")[:1]); len(v.Holders("m")) != 1 {
		t.Error("a node that has left still holds the model")
	}
}
