package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func addEngine(n *cluster.Node, condition cluster.EngineCondition) {
	n.OtherEngines = append(n.OtherEngines, cluster.EngineState{
		Engine: &cluster.Engine{Name: "vllm", Condition: condition, Cause: cluster.CauseRefused},
		Models: []cluster.Model{{Name: "shared"}, {Name: "big"}},
	})
}

func TestAnAddedEngineThatIsDownIsNamedAndItsMachineIsWell(t *testing.T) {
	w := newWorld("self", "b", "c")
	addEngine(w.node("b"), cluster.EngineDown)
	addEngine(w.node("self"), cluster.EngineSilent) // slow is not broken
	w.node("self").OtherEngines[0].Models = nil
	w.pass(time.Minute)
	all := w.book.list()
	if len(all) != 1 || len(all[0].Machines) > 0 || all[0].What != "The engine b/vllm is not running" {
		t.Fatalf("%+v", all)
	}
	if !strings.HasPrefix(all[0].Cluster, "Requests for big fail") || !strings.Contains(all[0].Advice, "engine remove vllm` on b") {
		t.Errorf("%+v", all[0])
	}
}

func TestAMachineWithSeveralEnginesFailsOnce(t *testing.T) {
	w := newWorld("self", "b", "c")
	addEngine(w.node("b"), cluster.EngineReady)
	w.node("b").P2PAddrs = []string{"/ip4/192.0.2.2/tcp/11436"}
	addEngine(w.node("c"), cluster.EngineDown) // which ran on b's machine
	w.node("c").OtherEngines[0].Engine.Site = &cluster.Site{IP: "192.0.2.2"}
	w.dies("b")
	w.pass(time.Minute)
	if all := w.book.list(); len(all) != 1 || all[0].Class != cluster.NodeDead || !strings.Contains(all[0].Cluster, "big") {
		t.Errorf("%+v", all)
	}
}

func TestAFallbackProviderIsNamedIfSomebodyMustAct(t *testing.T) {
	for cause, want := range map[cluster.Cause]string{
		cluster.CauseKeyRefused: "The fallback provider b/vllm rejects the configured API key",
		cluster.CauseHangs:      "The fallback provider b/vllm hangs",
		cluster.CauseThrottled:  "",
		cluster.CauseUsedUp:     "",
	} {
		w := newWorld("self", "b", "c")
		addEngine(w.node("b"), cluster.EngineReady)
		e := w.node("b").OtherEngines[0].Engine
		e.Cause, e.Fallback = "", &cluster.Fallback{Cause: cause, Why: "hangs"}
		w.pass(time.Minute)
		got := ""
		for _, incident := range w.book.list() {
			got += incident.What
		}
		if got != want {
			t.Errorf("%s: %q", cause, got)
		}
	}
}
