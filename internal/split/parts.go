package split

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine"
)

// lostError says which lender a plan has lost.
type lostError struct {
	lender cluster.NodeID // "" for the head node's own part
	text   string
	ran    bool // the model had been loaded
}

func (e *lostError) Error() string { return e.text }

// runPlan runs the engine with the parts of a plan. It returns when the engine has ended: because of an error, which is a *lostError
// if a part was lost, or because the group's context has ended.
func (g *group) runPlan(plan Plan) error {
	h := &hold{plan: plan, evict: make(chan struct{}), released: make(chan struct{})}
	g.hold.Store(h)
	var loans []Loan
	defer func() {
		for _, l := range loans {
			l.Release()
		}
		g.hold.Store(nil)
		close(h.released)
	}()
	for _, p := range plan.Parts {
		loan, err := g.borrow(p.Lender, plan.askFor(p))
		if err != nil {
			return &lostError{lender: p.Lender, text: fmt.Sprintf("%s did not lend its memory: %v", g.nameOf(p.Lender), err)}
		}
		loans = append(loans, loan)
	}
	var addrs []string
	for _, l := range loans {
		addrs = append(addrs, l.Addr)
	}
	lent := strings.Join(addrs, ",")
	work := &progress{group: g, plan: plan, loans: loans, waited: make([]time.Duration, len(loans))}
	env := func(gpus []cluster.GPU) map[string]string { return environment(plan, lent, loans, gpus) }
	e, err := g.deps.Start(g.ctx, g.folder(), lent, env, engine.Deps{Answered: work.noteResponse, Elsewhere: work.elsewhere})
	if err != nil {
		for i, p := range plan.Parts {
			if strings.Contains(err.Error(), "handshake failed for "+addrs[i]) { // as llama-server says it
				return &lostError{lender: p.Lender, text: fmt.Sprintf(
					"%s and %s have incompatible versions of llama.cpp: install the same release on both",
					g.nameOf(g.deps.View().Self), g.nameOf(p.Lender))}
			}
		}
		return err
	}
	ctx, stop := context.WithCancel(g.ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- e.Run(ctx) }()
	g.deps.Log.Info("a model is split across nodes", "model", g.model.Name, "plan", plan.Text)
	g.set(state{engine: e, window: cmp.Or(plan.Context, DefaultContext), text: plan.Text + "; it is loading"})
	loading := make(chan struct{})
	go func() { defer close(loading); g.load(ctx, e, plan.Text); work.waitedSince() }()
	lost := g.watch(ctx, plan, loans, e)
	if lost != nil {
		g.set(state{text: "is restarting: " + lost.text})
	}
	stop()
	<-loading
	if err := <-ended; err != nil || lost == nil {
		return err
	}
	g.deps.Log.Warn("a split model lost one of its parts; restarting its engine without that part", "model", g.model.Name, "why", lost)
	return lost
}

// borrow borrows the memory for a part. It waits long for a slow lender, but not for a dead one.
func (g *group) borrow(lender cluster.NodeID, asked cluster.LoanRequest) (Loan, error) {
	ctx, cancel := context.WithTimeout(g.ctx, borrowTimeout)
	defer cancel()
	go func() {
		for n := g.deps.View().Node(lender); ctx.Err() == nil && n != nil && n.Condition != cluster.Dead; n = g.deps.View().Node(lender) {
			select {
			case <-ctx.Done():
			case <-time.After(lookEvery):
			}
		}
		cancel()
	}()
	return g.deps.Borrow(ctx, lender, g.key, asked)
}

// environment returns the variables that make an Ollama, and the llama-server that it starts, use the loans at these addresses. Both
// treat each device of a loan as a GPU.
func environment(plan Plan, addrs string, loans []Loan, gpus []cluster.GPU) map[string]string {
	devices, counts := tensorSplit(plan, loans, gpus)
	var layers []string
	sum := 0
	for _, n := range counts {
		sum, layers = sum+n, append(layers, strconv.Itoa(n))
	}
	return map[string]string{
		"LLAMA_ARG_RPC":                addrs,
		"LLAMA_ARG_DEVICE":             strings.Join(devices, ","), // no other GPU of this machine, which would shift the split
		"LLAMA_ARG_N_GPU_LAYERS":       strconv.Itoa(sum),
		"LLAMA_ARG_TENSOR_SPLIT":       strings.Join(layers, ","),
		"LLAMA_ARG_OVERRIDE_TENSOR":    "^(output|token_embd)=CPU", // otherwise 500 kB cross the network for each token
		"LLAMA_ARG_FIT":                "off",                      // the plan fits already
		"LLAMA_ARG_MMPROJ_OFFLOAD":     "0",                        // a projector stays on the head node
		"LLAMA_ARG_N_GPU_LAYERS_DRAFT": "0",                        // so does a draft model
		"OLLAMA_SCHED_SPREAD":          "1",                        // otherwise Ollama uses only one part
		"OLLAMA_FLASH_ATTENTION":       "1",                        // as for a model that is not split; otherwise the text differs
		// Without this, the default window grows with the memory of all parts.
		"OLLAMA_CONTEXT_LENGTH": strconv.Itoa(cmp.Or(plan.Context, DefaultContext)),
		"OLLAMA_LOAD_TIMEOUT":   "1h",      // the layers go over a network
		"OLLAMA_NOPRUNE":        "1",       // another Ollama uses the same folder
		"GGML_NO_BACKTRACE":     "1",       // a debugger would delay the end of llama-server
		"OMP_WAIT_POLICY":       "passive", // no busy waiting while other machines compute
	}
}

// watch returns the first part that is lost, or nil when the context ends, the model is evicted, or nobody has used it for a while.
// A lender that is being drained or stopped, or that its owner wants back, may first finish the running responses.
func (g *group) watch(ctx context.Context, plan Plan, loans []Loan, e Engine) *lostError {
	losses := make(chan *lostError, len(loans))
	lost := func(p Part, why string) *lostError {
		now, _ := g.state()
		return &lostError{lender: p.Lender, text: g.nameOf(p.Lender) + ", a worker node, " + why, ran: now.loaded}
	}
	for i, l := range loans {
		go func() {
			select {
			case <-l.Lost:
				losses <- lost(plan.Parts[i], fmt.Sprint("stopped lending memory: ", l.Why()))
			case <-ctx.Done():
			}
		}()
	}
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	used := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case l := <-losses:
			return l
		case <-ticker.C:
		}
		for _, p := range plan.Parts {
			n := g.deps.View().Node(p.Lender)
			switch {
			case n == nil:
				return lost(p, "is no longer in the cluster")
			case n.Condition == cluster.Dead && (time.Since(n.LastSeen) >= maxSilence || g.othersLend()):
				return lost(p, "is "+n.Unreachable(time.Now()))
			case (n.State != cluster.Active || n.Leaving) && e.Idle():
				return lost(p, "is being drained or stopped")
			case n.Unavailable != "" && e.Idle():
				return lost(p, "is reserved by its owner: "+n.Unavailable)
			}
		}
		if e.Hangs() {
			if i := slices.IndexFunc(loans, func(l Loan) bool { _, now := l.Waited(); return now }); i >= 0 {
				return lost(plan.Parts[i], "has frozen: it is neither computing nor responding")
			}
			return &lostError{text: "the llama-server on " + g.nameOf(g.deps.View().Self) + " has frozen"}
		}
		now, _ := g.state()
		if now.loaded && !g.awaited() && e.Idle() && g.hold.Load().evicted() && g.retireEngine() {
			return nil
		}
		if !now.loaded || !e.Idle() || (isResponding(e) && len(e.Status().Loaded) > 0) {
			used = time.Now()
		} else if time.Since(used) >= restAfter && g.retireEngine() {
			return nil
		}
	}
}

// othersLend reports whether a living machine has memory left to lend. If none has, a new plan would fail, so it is better to wait
// for a silent lender. A lender whose process has ended is lost at once, with its loan.
func (g *group) othersLend() bool {
	v := g.deps.View()
	return slices.ContainsFunc(v.Nodes, func(n *cluster.Node) bool {
		return n.ID != v.Self && n.Condition != cluster.Dead && n.Lends != nil && n.Lends.Free > 0
	})
}
