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
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// lostError says which lender a plan has lost.
type lostError struct {
	lender    cluster.NodeID // "" for the head node's own part
	text      string
	wasLoaded bool // the model had been loaded
}

func (e *lostError) Error() string { return e.text }

// runPlan runs the engine with the parts of a plan. It returns when the engine has ended: because of an error, which is a *lostError
// if a part was lost, or because the group's context has ended.
func (g *group) runPlan(plan Plan) error {
	// While the reservation is published, other split models can ask for its memory.
	reserved := &reservation{plan: plan, evict: make(chan struct{}), released: make(chan struct{})}
	g.reservation.Store(reserved)
	var loans []Loan
	defer func() {
		for _, l := range loans {
			l.Release()
		}
		g.reservation.Store(nil)
		close(reserved.released)
	}()

	for _, p := range plan.Parts {
		loan, err := g.borrow(p.Lender, plan.loanRequest(p))
		if err != nil {
			return &lostError{lender: p.Lender, text: fmt.Sprintf("%s did not lend its memory: %v", g.nameOf(p.Lender), err)}
		}
		loans = append(loans, loan)
	}

	var addrs []string
	for _, l := range loans {
		addrs = append(addrs, l.Addr)
	}
	addrList := strings.Join(addrs, ",")
	tracker := &progress{group: g, plan: plan, loans: loans, waited: make([]time.Duration, len(loans))}
	env := func(gpus []cluster.GPU) map[string]string { return environment(plan, addrList, loans, gpus) }
	e, err := g.deps.Start(g.ctx, g.folder(), addrList, env, engine.Deps{Answered: tracker.noteResponse, RemoteWork: tracker.remoteWork})
	if err != nil {
		return g.explainStartError(err, plan, loans)
	}

	ctx, stop := context.WithCancel(g.ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- e.Run(ctx) }()
	g.deps.Log.Info("a model is split across nodes", "model", g.model.Name, "plan", plan.Text)
	g.setState(state{engine: e, window: cmp.Or(plan.Context, DefaultContext), text: plan.Text + "; it is loading"})

	loading := make(chan struct{})
	go func() {
		defer close(loading)
		g.load(ctx, e, plan.Text)
		// The waits during the load must not count against the first response.
		tracker.takeWaits()
	}()

	lost := g.watch(ctx, plan, loans, e)
	if lost != nil {
		g.setState(state{text: "is restarting: " + lost.text})
	}
	stop()
	<-loading

	if err := <-ended; err != nil || lost == nil {
		return err
	}
	g.deps.Log.Warn("a split model lost one of its parts; restarting its engine without that part", "model", g.model.Name, "why", lost)
	return lost
}

// explainStartError returns a *lostError if llama-server has reported a failed handshake with a lender, and otherwise err.
func (g *group) explainStartError(err error, plan Plan, loans []Loan) error {
	for i, part := range plan.Parts {
		if strings.Contains(err.Error(), "handshake failed for "+loans[i].Addr) {
			text := fmt.Sprintf("%s and %s have incompatible versions of llama.cpp: install the same release on both",
				g.nameOf(g.deps.View().Self), g.nameOf(part.Lender))
			return &lostError{lender: part.Lender, text: text}
		}
	}
	return err
}

// borrow borrows the memory for a part. It waits long for a slow lender, but not for a dead one.
func (g *group) borrow(lender cluster.NodeID, asked cluster.LoanRequest) (Loan, error) {
	ctx, cancel := context.WithTimeout(g.ctx, borrowTimeout)
	defer cancel()

	isAlive := func() bool {
		n := g.deps.View().Node(lender)
		return n != nil && n.Condition != cluster.Dead
	}
	go func() {
		for isAlive() && ctx.Err() == nil {
			periodic.Sleep(ctx, pollInterval)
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
		sum += n
		layers = append(layers, strconv.Itoa(n))
	}

	return map[string]string{
		"LLAMA_ARG_RPC":          addrs,
		"LLAMA_ARG_N_GPU_LAYERS": strconv.Itoa(sum),
		"LLAMA_ARG_TENSOR_SPLIT": strings.Join(layers, ","),
		// Any other GPU of this machine would shift the split.
		"LLAMA_ARG_DEVICE": strings.Join(devices, ","),
		// With these tensors on a lender, 500 kB would cross the network for each token.
		"LLAMA_ARG_OVERRIDE_TENSOR": "^(output|token_embd)=CPU",
		// The plan already fits into the memory.
		"LLAMA_ARG_FIT": "off",
		// A projector and a draft model stay on the head node.
		"LLAMA_ARG_MMPROJ_OFFLOAD":     "0",
		"LLAMA_ARG_N_GPU_LAYERS_DRAFT": "0",

		// Without this, Ollama uses only one part.
		"OLLAMA_SCHED_SPREAD": "1",
		// A model that is not split uses flash attention, and the generated text would differ without it.
		"OLLAMA_FLASH_ATTENTION": "1",
		// Without this, the default window grows with the memory of all parts.
		"OLLAMA_CONTEXT_LENGTH": strconv.Itoa(cmp.Or(plan.Context, DefaultContext)),
		// The load may take long, because the layers go over a network.
		"OLLAMA_LOAD_TIMEOUT": "1h",
		// Another Ollama uses the same models folder.
		"OLLAMA_NOPRUNE": "1",

		// A debugger would delay the end of llama-server.
		"GGML_NO_BACKTRACE": "1",
		// Threads should not spin while other machines compute.
		"OMP_WAIT_POLICY": "passive",
	}
}

// watch returns the first part that is lost, or nil when the context ends, the model is evicted, or nobody has used it for a while.
func (g *group) watch(ctx context.Context, plan Plan, loans []Loan, e Engine) *lostError {
	losses := make(chan *lostError, len(loans))
	for i, l := range loans {
		go func() {
			select {
			case <-l.Lost:
				losses <- g.partLost(plan.Parts[i], fmt.Sprint("stopped lending memory: ", l.Why()))
			case <-ctx.Done():
			}
		}()
	}

	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	usedAt := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case lost := <-losses:
			return lost
		case <-ticker.C:
		}
		if lost := g.findLostPart(plan, loans, e); lost != nil {
			return lost
		}

		current, _ := g.state()
		mayEvict := current.loaded && !g.hasWaiters() && e.Idle()
		if mayEvict && g.reservation.Load().takeEvictionRequest() && g.retireEngine() {
			return nil
		}

		inUse := !current.loaded || !e.Idle() || hasModelInMemory(e)
		if inUse {
			usedAt = time.Now()
		} else if time.Since(usedAt) >= releaseAfter && g.retireEngine() {
			return nil
		}
	}
}

// findLostPart returns the first part whose node has become unavailable or has frozen, or nil if there is none.
// A lender that is being drained or stopped, or that its owner wants back, may first finish the running responses.
func (g *group) findLostPart(plan Plan, loans []Loan, e Engine) *lostError {
	for _, part := range plan.Parts {
		n := g.deps.View().Node(part.Lender)
		switch {
		case n == nil:
			return g.partLost(part, "is no longer in the cluster")
		case n.Condition == cluster.Dead && (time.Since(n.LastSeen) >= maxSilence || g.othersLend()):
			return g.partLost(part, "is "+n.Unreachable(time.Now()))
		case (n.State != cluster.Active || n.Leaving) && e.Idle():
			return g.partLost(part, "is being drained or stopped")
		case n.Unavailable != "" && e.Idle():
			return g.partLost(part, "is reserved by its owner: "+n.Unavailable)
		}
	}
	if !e.Hangs() {
		return nil
	}

	// A hang is the fault of the lender for which the engine is waiting. If there is none, it is the head node's own.
	for i, loan := range loans {
		if _, isWaiting := loan.Waited(); isWaiting {
			return g.partLost(plan.Parts[i], "has frozen: it is neither computing nor responding")
		}
	}
	return &lostError{text: "the llama-server on " + g.nameOf(g.deps.View().Self) + " has frozen"}
}

// partLost returns the error for the loss of a lender's part.
func (g *group) partLost(part Part, why string) *lostError {
	current, _ := g.state()
	return &lostError{lender: part.Lender, text: g.nameOf(part.Lender) + ", a worker node, " + why, wasLoaded: current.loaded}
}

func hasModelInMemory(e Engine) bool { return isResponding(e) && len(e.Status().Loaded) > 0 }

// othersLend reports whether a living machine has memory left to lend. If none has, a new plan would fail, so it is better to wait
// for a silent lender. A lender whose process has ended is lost at once, with its loan.
func (g *group) othersLend() bool {
	v := g.deps.View()
	return slices.ContainsFunc(v.Nodes, func(n *cluster.Node) bool {
		hasMemoryLeft := n.Lends != nil && n.Lends.Free > 0
		return n.ID != v.Self && n.Condition != cluster.Dead && hasMemoryLeft
	})
}
