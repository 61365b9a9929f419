package doctor

import (
	"cmp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// diagnoseEngine checks a node's engine.
func diagnoseEngine(n *cluster.Node, add addFunc) {
	engine := DescribeEngine(n)
	switch {
	case n.Engine == nil:
		return
	case n.Engine.Condition == cluster.EngineSilent:
		add(n.Name, engine.What, "")
		return
	case engine.What != "":
		add(n.Name, engine.What, plaintext.Capital(cmp.Or(engine.Remedy, "read the log of the engine on that machine")))
		return
	}
	if n.Engine.Contained {
		add(n.Name, engine.Short+" answers, in a container", "")
	} else {
		add(n.Name, engine.Short+" answers", "")
	}
	if o := n.Engine.NoCopies; o != nil {
		add(n.Name, "it gets and gives no copies of models: "+plaintext.Line(o.Why), plaintext.Capital(plaintext.Line(cmp.Or(o.Remedy, "read its log"))))
	}
}

// EngineWords is the state of a machine's engine in words.
type EngineWords struct {
	Short        string // for a table
	What, Remedy string // of a problem; each may be ""
}

// Note returns the problem with its remedy, or "".
func (s EngineWords) Note() string {
	if s.Remedy == "" {
		return s.What
	}
	return s.What + ": " + s.Remedy
}

// DescribeEngine describes the engine of a machine.
func DescribeEngine(n *cluster.Node) EngineWords {
	e := n.Engine
	if e == nil {
		return EngineWords{Short: "none"}
	}
	kind := string(e.Kind)
	switch {
	case n.Condition == cluster.Dead:
		return EngineWords{Short: "-"}
	case e.Condition == cluster.EngineReady:
		return EngineWords{Short: strings.TrimSpace(kind + " " + e.Version)}
	case e.Condition == cluster.EngineStarting && (e.Why == "" || e.Cause == cluster.CauseStarting):
		return EngineWords{Short: "starting"}
	case e.Condition == cluster.EngineStarting:
		return EngineWords{Short: "starting", What: kind + " is not ready yet: " + e.Why}
	case e.Cause == cluster.CauseHangs:
		return EngineWords{Short: "hangs", What: e.Why}
	case e.Condition == cluster.EngineSilent:
		return EngineWords{Short: "slow", What: kind + " has not answered for some seconds. It may be busy or stuck; other machines are asked first"}
	case e.Cause == cluster.CauseRefused && e.Can().Stores && e.Version != "": // it has answered at this address
		return EngineWords{"not running", "ollama is not running", n.HowToRestartEngine()}
	case e.Cause == cluster.CauseRefused, e.Cause == cluster.CauseNotAsked:
		return EngineWords{"not running", kind + " is not running, or has another address", "start it, or set its address with --engine-url or engine.url"}
	}
	return EngineWords{"not usable", kind + " cannot be used", e.Why}
}
