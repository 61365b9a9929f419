package schedule

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func ready(id cluster.NodeID, models ...string) *cluster.Node {
	n := &cluster.Node{
		ID: id, Name: string(id), Condition: cluster.Alive, State: cluster.Active,
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
	}
	for _, m := range models {
		n.Models = append(n.Models, cluster.Model{Name: m})
	}
	return n
}

func scheduling(t *testing.T, cfg Config, q Queue, view func() *cluster.View) *Scheduler {
	t.Helper()
	s, err := New(cfg, q, Deps{View: view})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func loaded(n *cluster.Node, model string, context int) *cluster.Node {
	n.Loaded = append(n.Loaded, cluster.Loaded{Name: model, ContextLength: context})
	return n
}

// v1 gives the node an engine that has only OpenAI's chat route.
func v1(n *cluster.Node) *cluster.Node {
	abilitytest.SetKind(n.Engine, cluster.OpenAI)
	n.Engine.Routes = []string{"/v1/chat/completions"}
	return n
}

func digest(n *cluster.Node, d string) *cluster.Node { n.Models[0].Digest = d; return n }

func with(n *cluster.Node, change func(*cluster.Node)) *cluster.Node { change(n); return n }

func TestPickPrefers(t *testing.T) {
	big := cluster.Claim{Model: "m", PromptBytes: 100_000}
	for _, tc := range []struct {
		name    string
		nodes   []*cluster.Node
		request cluster.Claim
		tried   []cluster.EngineID
		want    cluster.NodeID // "" for none
	}{
		{"the holder to others", []*cluster.Node{ready("a"), ready("b", "m")}, cluster.Claim{Model: "M"}, nil, "b"},
		{"loaded to stored", []*cluster.Node{ready("a", "m"), loaded(ready("b", "m"), "m:latest", 4096)}, cluster.Claim{Model: "m"}, nil, "b"},
		{"stored to loaded with too small a context", []*cluster.Node{loaded(ready("a", "m"), "m", 4096), ready("b", "m")}, big, nil, "b"},
		{"the larger context", []*cluster.Node{loaded(ready("a", "m"), "m", 4096), loaded(ready("b", "m"), "m", 262144)}, big, nil, "b"},
		{"alive to suspect", []*cluster.Node{with(loaded(ready("a", "m"), "m", 0), func(n *cluster.Node) { n.Condition = cluster.Suspect }), ready("b", "m")}, cluster.Claim{Model: "m"}, nil, "b"},
		{"suspect to none", []*cluster.Node{with(ready("a", "m"), func(n *cluster.Node) { n.Condition = cluster.Suspect })}, cluster.Claim{Model: "m"}, nil, "a"},
		{"no dead node", []*cluster.Node{with(ready("a", "m"), func(n *cluster.Node) { n.Condition = cluster.Dead })}, cluster.Claim{Model: "m"}, nil, ""},
		{"no draining node", []*cluster.Node{with(ready("a", "m"), func(n *cluster.Node) { n.State = cluster.Draining })}, cluster.Claim{Model: "m"}, nil, ""},
		{"no node whose engine is down", []*cluster.Node{with(ready("a", "m"), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineDown })}, cluster.Claim{Model: "m"}, nil, ""},
		{"none tried before", []*cluster.Node{ready("a", "m"), ready("b", "m")}, cluster.Claim{Model: "m"}, mains("a"), "b"},
		{"its own engine for a model that nobody holds", []*cluster.Node{ready("a"), ready("self")}, cluster.Claim{Model: "x"}, nil, "self"},
		{"its own engine for a cloud model", []*cluster.Node{ready("a", "m:cloud"), ready("self")}, cluster.Claim{Model: "m:cloud"}, nil, "self"},
		{"no other engine while its own is starting, for what names no model", []*cluster.Node{ready("a"), with(ready("self"), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineStarting })}, cluster.Claim{}, nil, ""},
		{"another engine while its own is starting, for a model", []*cluster.Node{ready("a", "m"), with(ready("self", "m"), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineStarting })}, cluster.Claim{Model: "m"}, nil, "a"},
		{"only nodes with the digest of its own", []*cluster.Node{with(ready("a", "m"), func(n *cluster.Node) { n.Models[0].Digest = "1" }), with(ready("self", "m"), func(n *cluster.Node) { n.Models[0].Digest = "2" })}, cluster.Claim{Model: "m"}, nil, "self"},
		{"for Ollama's routes only Ollamas", []*cluster.Node{v1(ready("self", "m")), digest(ready("b", "m"), "1")}, cluster.Claim{Path: "/api/chat", Model: "m"}, nil, "b"},
		{"nobody for Ollama's routes, if only others hold the model", []*cluster.Node{ready("a"), v1(ready("b", "m"))}, cluster.Claim{Path: "/api/chat", Model: "m"}, nil, ""},
		{"its own engine's model for OpenAI's routes", []*cluster.Node{v1(ready("self", "m")), digest(ready("b", "m"), "1")}, cluster.Claim{Path: "/v1/chat/completions", Model: "m"}, nil, "self"},
		{"no model without a digest after one with", []*cluster.Node{v1(ready("a", "m")), digest(ready("self", "m"), "1")}, cluster.Claim{Path: "/v1/chat/completions", Model: "m"}, mains("self"), ""},
		{"an engine that has the route, for a model that nobody holds", []*cluster.Node{v1(ready("self")), ready("b")}, cluster.Claim{Path: "/api/chat", Model: "x"}, nil, "b"},
		{"an Ollama for a cloud model", []*cluster.Node{v1(ready("self")), ready("b")}, cluster.Claim{Path: "/v1/chat/completions", Model: "x:cloud"}, nil, "b"},
		{"another engine while its own is starting, for a route that it will not have", []*cluster.Node{ready("a"), v1(with(ready("self"), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineStarting }))}, cluster.Claim{Path: "/api/pull"}, nil, "a"},
		{"any engine, if it has none", []*cluster.Node{ready("a"), with(ready("self"), func(n *cluster.Node) { n.Engine = nil })}, cluster.Claim{}, nil, "a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := scheduler(t, Default(), tc.nodes...)
			tc.request.Infers = tc.request.Model != ""
			for range 20 { // the draw is random
				var got cluster.NodeID
				if lease := s.Try(&tc.request, tc.tried); lease != nil {
					got = lease.Node.ID
					lease.Done(cluster.Outcome{})
				}
				if got != tc.want {
					t.Fatalf("picked %q, want %q", got, tc.want)
				}
			}
		})
	}
}

// scheduler returns the Scheduler of the node "self" in a cluster of the given nodes.
func scheduler(t *testing.T, cfg Config, nodes ...*cluster.Node) *Scheduler {
	t.Helper()
	return scheduling(t, cfg, DefaultQueue(), func() *cluster.View { return cluster.NewView("self", time.Time{}, nodes) })
}

// prompt returns a request that needs a slot for the model m.
func prompt(bytes int) *cluster.Claim {
	return &cluster.Claim{Model: "m", Path: "/api/chat", Infers: true, PromptBytes: bytes, MaxTokens: 100}
}

func slots(n *cluster.Node, total int) *cluster.Node { n.Slots.Total = total; return n }

func TestAnAliasStandsForItsModelsInOrder(t *testing.T) {
	s := scheduler(t, Config{Policy: Soonest, Aliases: map[string][]string{"GPT-4o": {"qwen3:30b", "m"}, "m": {"x"}}}, ready("a", "m"), ready("b", "qwen3:30b"))
	if got := s.Resolve("gpt-4o:latest"); len(got) != 2 || got[0] != "qwen3:30b" {
		t.Errorf("%v", got)
	}
	if got := s.Resolve("m"); got != nil {
		t.Errorf("a model that is there was hidden by an alias: %v", got)
	}
}

func TestAnAliasSkipsMissingModels(t *testing.T) {
	for _, tc := range []struct{ chain, want []string }{
		{[]string{"huge", "big", "m"}, []string{"m"}},
		{[]string{"huge", "M:latest", "big"}, []string{"M:latest"}},
		{[]string{"kimi:1t-cloud", "huge", "m"}, []string{"kimi:1t-cloud", "m"}}, // which every Ollama reaches
		{[]string{"huge", "big"}, []string{"big"}},                               // so the client is told that this model is missing
	} {
		s := scheduler(t, Config{Policy: Soonest, Aliases: map[string][]string{"gpt-4o": tc.chain}}, ready("a", "m"))
		if got := s.Resolve("gpt-4o"); !slices.Equal(got, tc.want) {
			t.Errorf("an alias for %v gives %v, want %v", tc.chain, got, tc.want)
		}
	}
}

func TestLabelsAndAvailabilityLeaveNodesOut(t *testing.T) {
	a, b := ready("a", "m"), ready("b", "m")
	a.Labels = map[string]string{"gpu": "nvidia", "zone": "cellar"}
	s := scheduler(t, Default(), a, b)
	r := prompt(1)
	r.Labels = map[string]string{"gpu": "nvidia"}
	for range 20 {
		lease := s.Try(r, nil)
		if lease.Node.ID != "a" {
			t.Fatal("a node without the label")
		}
		lease.Done(cluster.Outcome{})
	}
	r.Labels["zone"] = "attic"
	if _, err := s.Acquire(t.Context(), r, nil); !errors.Is(err, cluster.ErrNobody) {
		t.Errorf("%v", err)
	}
	b.Unavailable = "on battery"
	for range 20 {
		if lease := s.Try(&cluster.Claim{Model: "m"}, nil); lease.Node.ID != "a" {
			t.Fatal("a node that its owner keeps for himself")
		}
	}
}

func TestADamagedReplicaIsUsedOnlyIfNoGoodOneServes(t *testing.T) {
	a, b := ready("a", "m"), ready("b", "m")
	b.Models[0].Damaged = true
	s := scheduler(t, Default(), a, b)
	for range 20 {
		lease := s.Try(&cluster.Claim{Model: "m"}, nil)
		if lease.Node.ID != "a" {
			t.Fatal("a node whose files are damaged")
		}
		lease.Done(cluster.Outcome{})
	}
	if why := s.Explain(&cluster.Claim{Model: "m"}).Candidates[1].Why; why != damaged {
		t.Errorf("explained as %q", why)
	}
	a = ready("a", "m")
	a.Condition = cluster.Dead
	s = scheduler(t, Default(), a, b)
	if lease := s.Try(&cluster.Claim{Model: "m"}, nil); lease == nil || lease.Node.ID != "b" {
		t.Errorf("the only serving replica got no request: %v", lease)
	}
}

func TestACopyOfTheWeightsContinuesOnlyResponsesOfSuchCopies(t *testing.T) {
	a, b := ready("a", "m"), ready("b", "m")
	a.Models[0].Digest = "1"
	b.Engine = &cluster.Engine{Kind: cluster.LlamaServer, Abilities: abilitytest.Of(cluster.LlamaServer), Condition: cluster.EngineReady, Routes: []string{"/v1/completions"}, Folder: true}
	b.Models[0].Digest, b.Models[0].Weights = "", "1"
	s := scheduler(t, Default(), a, b)
	for _, tc := range []struct {
		name, digest string
		tried, other cluster.NodeID // the node that gets the request if tried is excluded
	}{
		{"begins", "", "a", "b"},
		{"begins", "", "b", "a"},
		{"goes on with the Ollama's", a.Models[0].Kin(), "b", "a"},
		{"goes on with the weights'", b.Models[0].Kin(), "a", "b"},
		{"goes on with the Ollama's", a.Models[0].Kin(), "a", ""},
		{"goes on with the weights'", b.Models[0].Kin(), "b", ""},
	} {
		r := &cluster.Claim{Model: "m", Path: "/v1/completions", Infers: true, Pinned: tc.digest != "", Digest: tc.digest}
		lease, got := s.Try(r, mains(tc.tried)), cluster.NodeID("")
		if lease != nil {
			got = lease.Node.ID
			lease.Done(cluster.Outcome{})
		}
		if got != tc.other {
			t.Errorf("what %s goes to %q without %s, want %q", tc.name, got, tc.tried, tc.other)
		}
	}
}

func TestExplainGivesAReasonForEachReplica(t *testing.T) {
	dead := with(ready("dead", "m"), func(n *cluster.Node) { n.Condition = cluster.Dead })
	played := with(ready("played", "m"), func(n *cluster.Node) { n.Unavailable = "GPU is busy with something else" })
	s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 4096), 2), dead, played, ready("without"))
	e := s.Explain(prompt(4000))
	if e.Chosen != "a" || len(e.Candidates) != 3 || e.Candidates[2].Why != "unavailable (schedule.availability): GPU is busy with something else" || e.Candidates[0].Why != "" || e.Candidates[1].Why != "unreachable" || e.Candidates[0].PromptTokens != 1000 ||
		e.Reason != "only available node with the model" {
		t.Errorf("%+v", e)
	}
}

func TestAChoiceHasAReasonForUsers(t *testing.T) {
	a, b := slots(loaded(ready("a", "m"), "m", 4096), 1), slots(ready("b", "m"), 1)
	s := scheduler(t, Default(), a, b)
	first := s.Try(prompt(10), nil)
	if why := first.Why.Text(first.Node.Name, 0); first.Node.ID != "a" || why != "model loaded, node idle" {
		t.Errorf("%s: %q", first.Node.ID, why)
	}
	second := s.Try(prompt(10), mains("a"))
	if why := second.Why.Text(second.Node.Name, 0); why != "only available node with the model" {
		t.Errorf("%s: %q", second.Node.ID, why)
	}
	for want, c := range map[string]cluster.Choice{
		"waited 3.1s for a: it is 2.0 times as fast as the best idle node": {Holders: 3, Able: 2, Faster: 2},
		"waited 3.1s for a: all nodes were busy":                           {Holders: 3, Able: 2, Loaded: true},
		"waited 3.1s for a: only node with the model":                      {Holders: 1, Able: 1},
	} {
		if why := c.Text("a", 3100*time.Millisecond); why != want {
			t.Errorf("%q, want %q", why, want)
		}
	}
	e := s.Explain(prompt(10)) // both are busy
	if e.Chosen != "" || !strings.HasPrefix(e.Reason, "the request would wait about ") {
		t.Errorf("%+v", e)
	}
}

func TestASilentEngineIsExplained(t *testing.T) {
	silent := with(ready("silent", "m"), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineSilent })
	e := scheduler(t, Default(), ready("a", "m"), silent).Explain(prompt(10))
	if e.Chosen != "a" || !strings.HasPrefix(e.Candidates[1].Why, "its engine is not responding") {
		t.Errorf("%+v", e)
	}
}

func TestMinContextExcludesNodesWithLessContext(t *testing.T) {
	stored, small := ready("a", "m"), loaded(ready("a", "m"), "m", 4096)
	stored.Models[0].Context = 4096
	now := small
	s := scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return cluster.NewView("self", time.Time{}, []*cluster.Node{now}) })
	if lease := s.Try(prompt(100), nil); lease == nil {
		t.Fatal("no node serves the request")
	} else {
		lease.Done(cluster.Outcome{})
	}
	for name, tc := range map[string]struct {
		node    *cluster.Node
		numCtx  int
		serves  bool
		context int
	}{
		"loaded with less":                   {small, 0, false, 32768},
		"would load with less":               {stored, 0, false, 32768},
		"would load with as much":            {stored, 0, true, 4096},
		"loads anew with what was asked for": {small, 32768, true, 32768},
	} {
		now = tc.node
		r := prompt(100)
		r.Purpose, r.MinContext, r.NumCtx = cluster.ForTakeover, tc.context, tc.numCtx
		lease := s.Try(r, nil)
		if (lease != nil) != tc.serves {
			t.Errorf("one that %s serves: %t", name, lease != nil)
		}
		if lease != nil {
			lease.Done(cluster.Outcome{})
		}
	}
}

func TestANodeOfWeightZeroGetsNothingEvenIfTheOthersAreFull(t *testing.T) {
	node := func(id cluster.NodeID) *cluster.Node { return slots(loaded(ready(id, "m"), "m", 0), 1) }
	s := scheduler(t, Config{Policy: Weighted, Weights: map[string]float64{"b": 0}}, node("a"), node("b"), node("c"))
	for range 2 {
		if lease := s.Try(prompt(1), nil); lease == nil || lease.Node.ID == "b" {
			t.Fatalf("lent %+v", lease)
		}
	}
	if lease := s.Try(prompt(1), nil); lease != nil {
		t.Errorf("a node of weight 0 got a request when the others were full: %s", lease.Node.ID)
	}
	if lease := s.Try(prompt(1), mains("a", "c")); lease != nil {
		t.Errorf("a node of weight 0 got a request after the others: %s", lease.Node.ID)
	}
}

func TestAResponseWithoutADigestContinuesOnANodeWithoutADigest(t *testing.T) {
	s := scheduler(t, Default(), v1(ready("a", "m")), digest(ready("self", "m"), "1")) // "1" stands for the name
	r := &cluster.Claim{Model: "m", Path: "/v1/chat/completions", Infers: true, Pinned: true, Purpose: cluster.ForTakeover}
	if lease := s.Try(r, nil); lease == nil || lease.Node.ID != "a" {
		t.Errorf("goes on at %+v", lease)
	}
	if lease := s.Try(r, mains("a")); lease != nil {
		t.Errorf("goes on with another model of the same name, of %s", lease.Node.ID)
	}
}

func TestAmongEqualNodesTheOneThatMayFailGetsFewerRequests(t *testing.T) {
	risky, safe := slots(loaded(ready("a", "m"), "m", 4096), 1), slots(loaded(ready("b", "m"), "m", 4096), 1)
	risky.Risk = 0.3
	s := scheduler(t, Default(), risky, safe)
	for range 20 {
		lease := s.Try(prompt(100), nil)
		if lease.Node.ID != "b" {
			t.Fatal("the node that may fail")
		}
		lease.Done(cluster.Outcome{})
	}
	s.mu.Lock() // the risky node generates 1.5 times as fast
	for id, gap := range map[cluster.NodeID]float64{"a": 0.02, "b": 0.03} {
		p := s.engineState(cluster.EngineID{Node: id}).statsOf("m:latest")
		p.tokenGap = gap
	}
	s.mu.Unlock()
	if lease := s.Try(prompt(100), nil); lease.Node.ID != "a" {
		t.Error("a slow safe node got the request of a fast one that may fail")
	}
}

// mains returns the ids of the nodes' main engines.
func mains(nodes ...cluster.NodeID) (ids []cluster.EngineID) {
	for _, id := range nodes {
		ids = append(ids, cluster.EngineID{Node: id})
	}
	return ids
}

// admit is Admit for the main engine.
func admit(s *Scheduler, r *cluster.Claim, try bool) (*cluster.Lease, cluster.Slots) {
	return s.Admit(r, s.deps.View().SelfNode().Main(), try)
}
