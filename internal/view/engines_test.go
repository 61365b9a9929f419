package view

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestWhatANodeTellsOfItsEnginesIsBounded(t *testing.T) {
	named := func(name string, models int) cluster.EngineState {
		return cluster.EngineState{Engine: &cluster.Engine{Name: name}, Models: make([]cluster.Model, models)}
	}
	told := cluster.Node{EngineState: named("lie", 1)}
	told.OtherEngines = []cluster.EngineState{{}, named("", 1), named("a\nb", 1), named("b", maxModels-1), named("b", 1), named("a", 5)}
	for i := range 100 {
		told.OtherEngines = append(told.OtherEngines, named(fmt.Sprintf("e%02d", i), 1))
	}
	boundEngines(&told)
	var names []string
	models := 0
	for _, e := range told.OtherEngines {
		names, models = append(names, e.Engine.Name), models+len(e.Models)
	}
	if len(names) != cluster.MaxOtherEngines || !slices.Equal(names[:3], []string{"a", "b", "e00"}) || models != maxModels {
		t.Errorf("%d models in the engines %q", models, names)
	}
	if _, found := told.Target(""); !found {
		t.Error("the main engine has a name")
	}
}
