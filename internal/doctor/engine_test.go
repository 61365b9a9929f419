package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyEnginesThatNobodyHasAddedAreOffered(t *testing.T) {
	at := func(name string, site cluster.Site) cluster.EngineState {
		return cluster.EngineState{Engine: &cluster.Engine{Name: name, Site: &site}}
	}
	self := &cluster.Node{ID: "a", Name: "a", APIAddr: "127.0.0.1:8080", EngineState: at("", cluster.Site{Port: "11434", Machine: "a"})}
	self.OtherEngines = []cluster.EngineState{at("box", cluster.Site{Port: "8000", IP: "192.0.2.9"})}
	var running []Running
	for _, port := range []string{"11434", "8000", "8080"} {
		running = append(running, Running{URL: "http://127.0.0.1:" + port, Called: "vLLM"})
	}
	found := DiagnoseAdded(api.Status{Self: "a", Nodes: []*cluster.Node{self}}, running, nil)
	if len(found) != 1 || found[0].Problem() || !strings.Contains(found[0].What, "`ollamamax engine add http://127.0.0.1:8000`") {
		t.Errorf("%q", found)
	}
}

func TestTwoMachinesWithOneMainEngineAreNamed(t *testing.T) {
	with := func(name string, site *cluster.Site) *cluster.Node {
		state := cluster.EngineState{Engine: &cluster.Engine{Condition: cluster.EngineReady, Site: site}}
		return &cluster.Node{ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive, State: cluster.Active, EngineState: state}
	}
	box := &cluster.Site{Host: "box", Port: "11434", IP: "192.0.2.9"}
	nodes := []*cluster.Node{
		with("a", box), with("older", nil), with("b", box),
		{Name: "door"},
		with("c", &cluster.Site{Port: "11434", IP: "127.0.0.1", Machine: "c"}),
		with("d", &cluster.Site{Port: "11434", IP: "127.0.0.1", Machine: "d"}),
		with("e", &cluster.Site{Port: "11435", IP: box.IP}),
	}
	found := slices.DeleteFunc(Diagnose(api.Status{Nodes: nodes}, api.Network{}, nil), func(f Finding) bool {
		return !strings.Contains(f.What, "two replicas")
	})
	if len(found) != 1 || found[0].Where != "b" || !found[0].Problem() || !strings.Contains(found[0].What, "box:11434 with a,") {
		t.Errorf("%q", found)
	}
}

func TestAnAddedEngineThatCannotBeUsedHasARemedy(t *testing.T) {
	e := &cluster.Engine{Name: "mac", Condition: cluster.EngineDown, Cause: cluster.CauseOther, Why: "no route to host"}
	got := DescribeTarget(cluster.Target{Node: &cluster.Node{Name: "a"}, EngineState: &cluster.EngineState{Engine: e}})
	if !strings.Contains(got.What, e.Why) || !strings.Contains(got.Remedy, "`ollamamax engine remove mac` on a") {
		t.Errorf("%q", got)
	}
}

func TestAFailingModelIsReportedWithTheEnginesError(t *testing.T) {
	const engineError = "unknown model architecture: gemma9"
	n := &cluster.Node{Symptoms: []cluster.Symptom{{Class: cluster.ModelFails, Model: "m", Text: engineError}, {Class: cluster.DiskFull}}}
	if got := ModelFailures(n); len(got) != 1 || got[0] != "m: "+engineError {
		t.Errorf("for status: got %q, want one line with the engine's error", got)
	}

	var found collector
	failing := cluster.Incident{Class: cluster.ModelFails, Severity: cluster.Warning, What: "m fails", Cause: engineError, Advice: "Update"}
	clearing := failing
	clearing.Clearing = true
	diagnoseFaults([]cluster.Incident{failing, clearing}, found.add(TopicFault), found.warn(TopicFault))
	if len(found.problems) != 1 || found.problems[0].What != "m fails. "+engineError {
		t.Errorf("for doctor: got %v, want one problem with the engine's error", found.problems)
	}
}
