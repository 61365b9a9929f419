package doctor

import (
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
