package gateway

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// variantCluster is a testCluster whose nodes say that they have different variants or versions of each model.
type variantCluster struct {
	*testCluster
	inOrder // for the methods that these tests do not need
	view    atomic.Pointer[cluster.View]
	full    cluster.NodeID // has no free slot
}

// newVariantCluster has a node for each word: "gguf", "mlx", or "other" for another GGUF of the same name.
func newVariantCluster(t *testing.T, formats string) *variantCluster {
	t.Helper()
	kinds := strings.Fields(formats)
	h := &variantCluster{testCluster: newSimulatedCluster(t, len(kinds), nil, func(c *enginetest.Config) {
		c.Length = 40
		c.Truncates = true
		c.TokenGap = 10 * time.Millisecond
	})}
	h.view.Store(h.gateway.deps.View())
	h.gateway.deps.View = h.view.Load
	h.gateway.deps.Scheduler = h

	for i, kind := range kinds {
		h.change(i, func(n *cluster.Node) {
			n.Models = slices.Clone(n.Models)
			for j := range n.Models {
				n.Models[j].Digest += "-" + kind
				n.Models[j].Runner = kind
			}
		})
	}
	return h
}

func (h *variantCluster) change(i int, edit func(*cluster.Node)) {
	nodes := slices.Clone(h.view.Load().Nodes)
	changed := *nodes[i]
	edit(&changed)
	nodes[i] = &changed
	h.view.Store(cluster.NewView("a", time.Time{}, nodes))
}

func (h *variantCluster) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := h.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

// Try follows the real scheduler: a replica stands in only if none that shares the load is left, not even a full one.
func (h *variantCluster) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	v := h.view.Load()
	for _, fit := range []cluster.Fit{cluster.Shares, cluster.StandsIn} {
		for _, replica := range v.Holders(r.Key()) {
			if v.Meaning(&r.Request).Fit(replica, &r.Request) != fit || !replica.Serves() || slices.Contains(tried, replica.ID()) {
				continue
			}
			if replica.Node.ID == h.full {
				return nil
			}
			return counted{inOrder{replica.Node}, h.testCluster}.Try(r, nil)
		}
	}
	return nil
}

func TestAResponseChangesItsVariantOnlyIfItWouldBeLost(t *testing.T) {
	breaks := enginetest.Fault{Kind: enginetest.FaultReset, After: 10}
	dies := func(h *variantCluster) {
		h.engines[0].SetFault(breaks)
		time.AfterFunc(50*time.Millisecond, func() { h.change(0, func(n *cluster.Node) { n.Condition = cluster.Dead }) })
	}
	for name, tc := range map[string]struct {
		formats string
		options string
		happens func(*variantCluster)
		endsOn  string // "" if the response fails
	}{
		"the PC fails": {formats: "gguf mlx", happens: func(h *variantCluster) { h.engines[0].SetFault(breaks) }, endsOn: "b"},
		"the Mac dies": {formats: "mlx gguf", happens: dies, endsOn: "b"},
		"the PC's runner crashes": {formats: "gguf mlx", endsOn: "b", happens: func(h *variantCluster) {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultError500, After: 10})
		}},
		"an identical replica is free":  {formats: "gguf mlx gguf", happens: dies, endsOn: "c"},
		"it stays full":                 {formats: "gguf mlx gguf", happens: func(h *variantCluster) { dies(h); h.full = "c" }, endsOn: "b"},
		"only the name is the same":     {formats: "gguf other", happens: dies},
		"the request names a variant":   {formats: "gguf mlx", options: `"runner":"llamacpp"`, happens: dies},
		"the response must be repeated": {formats: "gguf mlx", options: `"tools":[{"type":"function","function":{"name":"f"}}],"format":"json"`, happens: dies},
		"the PC is drained": {formats: "gguf mlx", endsOn: "a", happens: func(h *variantCluster) {
			time.AfterFunc(50*time.Millisecond, func() { h.change(0, func(n *cluster.Node) { n.State = cluster.Draining }) })
		}},
		"the PC is slow": {formats: "gguf mlx", endsOn: "a", happens: func(h *variantCluster) {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, After: 10})
			time.AfterFunc(time.Minute, func() { h.engines[0].SetFault(enginetest.Fault{}) })
		}},
		"the PC is unresponsive": {formats: "gguf mlx", endsOn: "b", happens: func(h *variantCluster) {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, After: 10})
			time.AfterFunc(5*time.Second, func() {
				h.change(0, func(n *cluster.Node) {
					silent := *n.Engine
					silent.Condition = cluster.EngineSilent
					n.Engine = &silent
				})
			})
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newVariantCluster(t, tc.formats)
			body := bodyFor("/api/chat", "m", "tell me", tc.options)
			_, text := h.ask(t, "/api/chat", body)
			want := listen(t, "/api/chat", text)

			tc.happens(h)
			_, text = h.ask(t, "/api/chat", body)
			got := listen(t, "/api/chat", text)
			if isWhole := got.text == want.text && got.ends == 1; isWhole != (tc.endsOn != "") {
				t.Errorf("%s: got %+v\n%s", name, got, text)
			}
			h.checkOnlySuccessor(t, name, tc.endsOn)
		})
	}
}

// checkOnlySuccessor checks that no engine but the first one and this node's has been asked.
func (h *variantCluster) checkOnlySuccessor(t *testing.T, name, node string) {
	t.Helper()
	for i := 1; i < len(h.engines); i++ {
		id := string(nodeForEach.place(i).Node)
		if wasAsked := h.engines[i].Stats().Requests > 0; wasAsked != (id == node) {
			t.Errorf("%s: node %s was asked: %v", name, id, wasAsked)
		}
	}
}

func TestSlownessDoesNotChangeTheVariantBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newVariantCluster(t, "gguf mlx")
		pc, mac := h.engines[0], h.engines[1]
		pc.SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
		mac.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, After: 20})
		time.AfterFunc(100*time.Millisecond, func() { pc.SetFault(enginetest.Fault{}) })
		time.AfterFunc(time.Minute, func() { mac.SetFault(enginetest.Fault{}) })

		_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "m", "tell me", ""))
		if got := listen(t, "/api/chat", text); got.ends != 1 || pc.Stats().Requests != 1 {
			t.Errorf("got %+v, and the PC has had %d requests", got, pc.Stats().Requests)
		}
	})
}

func TestAToolCallOrALongPromptContinuesOnTheOtherVariant(t *testing.T) {
	const tools = `"tools":[{"type":"function","function":{"name":"f"}}]`
	long := strings.Repeat("word ", 6000)
	for name, tc := range map[string]struct{ path, model, prompt, options, calls string }{
		"a tool call":             {"/api/chat", "tools", "CALL it", tools, "call "},
		"a tool call on /v1":      {"/v1/chat/completions", "tools", "CALL it", tools + `,"stream":true`, "call "},
		"a long prompt":           {"/api/chat", "m", long, `"options":{"num_ctx":16384}`, ""},
		"a long prompt and tools": {"/api/chat", "tools", long + "CALL it", tools + `,"options":{"num_ctx":16384}`, "call "},
		"a break in the thinking": {"/api/chat", "thinks", "why", "", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newVariantCluster(t, "gguf mlx")
			body := bodyFor(tc.path, tc.model, tc.prompt, tc.options)
			_, text := h.ask(t, tc.path, body)
			want := listen(t, tc.path, text)

			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 2})
			_, text = h.ask(t, tc.path, body)
			got := listen(t, tc.path, text)
			if got.text != want.text || got.tools != tc.calls || got.ends != 1 {
				t.Errorf("%s: got %+v, want %+v", name, got, want)
			}
			if truncated := h.engines[1].Stats().Truncated; truncated > 0 {
				t.Errorf("%s: the other variant has truncated %d prompts, want none", name, truncated)
			}
			h.checkOnlySuccessor(t, name, "b")
		})
	}
}

// brokenJob returns a job whose stream of the model m has stopped on the first node.
func (h *variantCluster) brokenJob(cause failover.Kind) *job {
	req := &request{Path: "/api/chat", Model: "m", Canonical: "m:latest"}
	first := h.view.Load().Holders(req.Key())[0].Target
	s := &stream{g: h.gateway, req: req, claim: &cluster.Claim{Request: req.Request}, firstEngine: first}
	return &job{g: h.gateway, req: req, stream: s, cause: &failure{kind: cause}}
}

func TestOnlyAFailureLetsAnotherVariantSucceed(t *testing.T) {
	for name, tc := range map[string]struct {
		formats string
		cause   failover.Kind
		edit    func(*cluster.Claim)
		want    bool
	}{
		"a broken connection":    {formats: "gguf mlx", cause: failover.Broke, want: true},
		"an engine's error":      {formats: "gguf mlx", cause: failover.EngineError, want: true},
		"a drain":                {formats: "gguf mlx", cause: failover.Drained},
		"a pause":                {formats: "gguf mlx", cause: failover.Paused},
		"a malformed tool call":  {formats: "gguf mlx", cause: failover.HiddenError},
		"there is no variant":    {formats: "gguf other", cause: failover.Broke},
		"a digest was requested": {formats: "gguf mlx", cause: failover.Broke, edit: func(c *cluster.Claim) { c.Pinned = true }},
		"the result is compared": {formats: "gguf mlx", cause: failover.Broke, edit: func(c *cluster.Claim) { c.Accepts = cluster.ExactModel }},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newVariantCluster(t, tc.formats)
			j := h.brokenJob(tc.cause)
			if tc.edit != nil {
				tc.edit(j.stream.claim)
			}

			acceptsAny := j.successorClaim().AnyVariant
			maySucceed := j.maySucceed(h.view.Load().Holders("m:latest")[1])
			if acceptsAny != tc.want || maySucceed != tc.want {
				t.Errorf("%s: the claim accepts a variant: %t, and the second node may succeed: %t, want %t", name, acceptsAny, maySucceed, tc.want)
			}
		})
	}
}

func TestAnotherVariantRegeneratesOnlyWhatTheClientMayLose(t *testing.T) {
	for name, tc := range map[string]struct {
		text, thinking, setting string
		isIdentical, isBuffered bool
		method                  resume.Method
		want                    error
	}{
		"nothing was sent":             {setting: thinkingError, method: resume.Replay},
		"text was sent":                {text: "a", setting: thinkingRestart, method: resume.Replay, want: errVariantDiffers},
		"the text is continued":        {text: "a", method: resume.Raw},
		"the text is still buffered":   {text: "a", isBuffered: true, method: resume.Replay},
		"the replica is identical":     {text: "a", isIdentical: true, method: resume.Replay},
		"the thinking may restart":     {thinking: "a", setting: thinkingRestart, method: resume.Replay},
		"the thinking may not restart": {thinking: "a", setting: thinkingError, method: resume.Replay, want: errVariantDiffers},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newVariantCluster(t, "gguf mlx")
			h.gateway.cfg().Resume.Thinking = tc.setting
			holders := h.view.Load().Holders("m:latest")
			successor := holders[1].Target
			if tc.isIdentical {
				successor = holders[0].Target
			}

			r := &resumer{g: h.gateway, mayStartOver: tc.isBuffered}
			r.text = []byte(tc.text)
			r.thinking = []byte(tc.thinking)
			granted := grant{Lease: &cluster.Lease{Target: successor}, claim: h.brokenJob(failover.Broke).successorClaim()}
			if err := r.checkVariant(granted, tc.method); !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		})
	}
}

// A fallback provider and an entry node have other digests too, or list no model at all.
func TestOnlyAClaimForAnyVariantIsGrantedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newVariantCluster(t, "gguf mlx")
		mac := &cluster.Lease{Target: h.view.Load().Holders("m:latest")[1].Target}
		unlisted := h.brokenJob(failover.Broke).successorClaim()
		unlisted.Canonical = "unlisted:latest"

		for name, claim := range map[string]*cluster.Claim{"a drain": h.brokenJob(failover.Drained).successorClaim(), "an unlisted model": unlisted} {
			if (grant{Lease: mac, claim: claim}).isVariant() {
				t.Errorf("%s: the lease counts as a change of the variant, want none", name)
			}
		}
	})
}

// fallbackWatcher lets every request use a fallback provider, and records the policy of the last claim that it has granted.
type fallbackWatcher struct {
	*variantCluster
	granted atomic.Int32
}

func (w *fallbackWatcher) Acquire(ctx context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	r.FallbackPolicy = cluster.FallBackIfAlone
	return w.variantCluster.Acquire(ctx, r, tried)
}

func (w *fallbackWatcher) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	if r.Purpose != cluster.ForTakeover {
		r.FallbackPolicy = cluster.FallBackIfAlone
	}
	lease := w.variantCluster.Try(r, tried)
	if lease != nil {
		w.granted.Store(int32(r.FallbackPolicy))
	}
	return lease
}

func TestAFullReplicaDoesNotSendAResponseToAFallbackProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newVariantCluster(t, "gguf mlx gguf")
		h.full = "c"
		watcher := &fallbackWatcher{variantCluster: h}
		h.gateway.deps.Scheduler = watcher
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 10})
		time.AfterFunc(50*time.Millisecond, func() { h.change(0, func(n *cluster.Node) { n.Condition = cluster.Dead }) })

		_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "m", "tell me", ""))
		policy := cluster.FallbackPolicy(watcher.granted.Load())
		if got := listen(t, "/api/chat", text); got.ends != 1 || policy != cluster.NeverFallBack {
			t.Errorf("got %+v after a claim with the fallback policy %d, want a whole response and NeverFallBack", got, policy)
		}
	})
}
