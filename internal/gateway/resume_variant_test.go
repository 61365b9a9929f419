package gateway

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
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
		"the PC fails":                  {formats: "gguf mlx", happens: func(h *variantCluster) { h.engines[0].SetFault(breaks) }, endsOn: "b"},
		"the Mac dies":                  {formats: "mlx gguf", happens: dies, endsOn: "b"},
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
