package doctor

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// diagnoseEngine reports whether an engine is healthy, and which of its models cannot be used or replicated.
func diagnoseEngine(t cluster.Target, add addFunc) {
	engine := DescribeTarget(t)
	where := t.Name()

	// These two states are worth a note, but there is nothing to repair.
	mayOnlyBeBusy := t.Engine.Condition == cluster.EngineSilent && !t.IsFallback()
	isHealthyStandby := t.Standby && t.Engine.Condition == cluster.EngineReady
	if mayOnlyBeBusy || isHealthyStandby {
		add(where, engine.What, "")
		return
	}
	if engine.What != "" {
		add(where, engine.What, plaintext.Capital(cmp.Or(engine.Remedy, "check the engine's log on that node")))
		return
	}

	if t.Engine.Contained {
		add(where, engine.Short+" is healthy (in a container)", "")
	} else {
		add(where, engine.Short+" is healthy", "")
	}

	// LeftOut is a sentence on which of the engine's models the node does not use, and why.
	if t.Engine.LeftOut != "" {
		add(where, plaintext.Line(t.Engine.LeftOut), "")
	}
	if obstacle := t.Engine.NoCopies; obstacle != nil {
		add(where, "models cannot be replicated to or from it: "+plaintext.Line(obstacle.Why),
			plaintext.Capital(plaintext.Line(cmp.Or(obstacle.Remedy, "check its log"))))
	}
}

// diagnoseSharedEngines reports nodes that share their main engine with another node. The cluster counts such an engine's slots and
// replicas twice.
func diagnoseSharedEngines(nodes []*cluster.Node, add addFunc) {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool { return n.Condition == cluster.Dead })
	for i, n := range nodes {
		first := slices.IndexFunc(nodes[:i], func(other *cluster.Node) bool { return other.Main().IsSameServer(n.Main()) })
		if first < 0 {
			continue
		}

		address := n.Engine.Site.Address()
		add(n.Name, fmt.Sprintf("it shares its engine at %s with %s, so the cluster counts each of its models as two replicas",
			address, nodes[first].Name),
			"Give one of them an engine of its own, or start it with --engine none")
	}
}

// Running is an engine that answers on this machine.
type Running struct {
	URL      string
	Called   string // the engine's name for users
	WantsKey bool   // it requires an API key
}

// DiagnoseAdded names the engines on this machine that its node does not use: those that nobody has added, and added ones with a problem.
func DiagnoseAdded(s api.Status, running []Running, problems []string) (findings []Finding) {
	i := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.ID == s.Self })
	if i < 0 {
		return nil
	}
	self := s.Nodes[i]

	for _, r := range running {
		u, err := url.Parse(r.URL)
		if err != nil {
			continue
		}
		// The node's own API looks like an Ollama.
		isNodeItself := strings.HasSuffix(self.APIAddr, ":"+u.Port())
		if isNodeItself || usesPort(s.Nodes, self, u.Port()) {
			continue
		}

		command := "ollamamax engine add " + r.URL
		if r.WantsKey {
			command += " --api-key KEY"
		}
		what := fmt.Sprintf("%s is running at %s, but the cluster does not use it. To add it, run `%s`", r.Called, r.URL, command)
		findings = append(findings, Finding{Where: self.Name, What: what})
	}

	for _, problem := range problems {
		const remedy = "Add it again with `ollamamax engine add URL`, or remove it with `ollamamax engine remove NAME`"
		findings = append(findings, Finding{Where: self.Name, What: plaintext.Line(problem), Remedy: remedy})
	}
	return findings
}

// usesPort reports whether the cluster has an engine at a port of self's machine. The engine may belong to any node.
func usesPort(nodes []*cluster.Node, self *cluster.Node, port string) bool {
	for _, n := range nodes {
		for t := range n.Targets() {
			site := t.Engine.Site
			if site == nil {
				// An engine that the node starts itself has no address while it is not running.
				continue
			}

			// Machine is set only for an engine on its own node's machine.
			isLocalToSelf := n == self && site.Machine != ""
			if site.Port == port && (isLocalToSelf || self.ListensAt(site.IP)) {
				return true
			}
		}
	}
	return false
}

// EngineWords is the state of an engine in human-readable form.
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

// DescribeTarget describes an engine.
func DescribeTarget(t cluster.Target) EngineWords {
	e := t.Engine
	if e == nil {
		return EngineWords{Short: "none"}
	}
	kind := e.Called()

	switch {
	case t.Node.Condition == cluster.Dead:
		return EngineWords{Short: "-"}
	case t.IsFallback():
		return describeFallback(t)
	case e.Condition == cluster.EngineReady && t.Standby:
		return EngineWords{
			Short: "standby",
			What:  "it is the same engine as " + t.SameAs + ", and gets requests only while that one is unavailable",
		}
	case e.Condition == cluster.EngineReady:
		return EngineWords{Short: strings.TrimSpace(kind + " " + e.Version)}
	case e.Condition == cluster.EngineStarting && (e.Why == "" || e.Cause == cluster.CauseStarting):
		return EngineWords{Short: "starting"}
	case e.Condition == cluster.EngineStarting:
		return EngineWords{Short: "starting", What: kind + " is not ready yet: " + e.Why}
	case e.Cause == cluster.CauseHangs:
		return EngineWords{Short: "not responding", What: e.Why}
	case e.Condition == cluster.EngineSilent:
		return EngineWords{
			Short: "slow",
			What:  kind + " has not responded for several seconds. It may be busy or stuck, so other nodes are preferred",
		}
	}
	return describeUnusable(t)
}

// describeUnusable describes an engine that is not running, or that its node cannot use.
func describeUnusable(t cluster.Target) EngineWords {
	e := t.Engine
	kind := e.Called()
	// An engine that its node has not contacted yet (CauseNotAsked) is described like one that refuses connections.
	notRunning := e.Cause == cluster.CauseRefused || e.Cause == cluster.CauseNotAsked
	// A known version shows that an Ollama has responded at this address before.
	isKnownOllama := e.Can().Stores && e.Version != ""

	switch {
	case !t.IsMain() && notRunning:
		return EngineWords{Short: "not running", What: kind + " is not running at " + e.Site.Address(), Remedy: t.HowToRepair()}
	case e.Cause == cluster.CauseRefused && isKnownOllama:
		return EngineWords{Short: "not running", What: "ollama is not running", Remedy: t.Node.HowToRestartEngine()}
	case notRunning:
		return EngineWords{
			Short:  "not running",
			What:   kind + " is not running, or is listening on a different address",
			Remedy: "start it, or set its address with --engine-url or engine.url",
		}
	case !t.IsMain():
		return EngineWords{Short: "unusable", What: kind + " cannot be used: " + e.Why, Remedy: "fix that, or " + t.HowToRemove()}
	}
	return EngineWords{Short: "unusable", What: kind + " cannot be used", Remedy: e.Why}
}
