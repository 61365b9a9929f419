package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lend"
	"github.com/ollamamax/ollamamax/internal/split"
)

const (
	agreementLag = 3 * time.Second  // until all nodes have heard of a change
	planTimeout  = 10 * time.Second // of somebody who waits to hear of a plan
)

func (n *Node) newSplit() *split.Runner {
	return split.New(split.Deps{
		Log: n.log, View: n.View, State: n.member.State, Plan: n.planSplit, Borrow: n.borrow, Start: n.splitEngine, Spread: n.spreadAsked, WakeLenders: n.wakeLenders, Usual: n.engine, Changed: n.touch,
	})
}

// busy returns the number of requests that the engines of this node serve now.
func (n *Node) busy() int { return n.engine.Busy() + n.split.Busy() }

// splitEngine returns an engine for a split model. It reads the models of the usual engine.
func (n *Node) splitEngine(ctx context.Context, folder, loans string, environment split.Environment, observers engine.Deps) (split.Engine, error) {
	cfg := n.cfg.Engine
	if cfg.Kind != "" && cfg.Kind != cluster.Ollama {
		return nil, errors.New("only an Ollama can lead a model that is spread over machines")
	}
	dir := n.models.EngineFolder()
	if dir == "" {
		return nil, errors.New("the folder of the Ollama's models is not known, or cannot be read: set engine.models_dir")
	}
	all := filepath.Join(n.cfg.Node.DataDir, datadir.Split)
	command, cards, err := lend.Leader(ctx, cmp.Or(cfg.Command, "ollama"), all, loans)
	if err != nil {
		return nil, fmt.Errorf("on %s: %w", n.nameOf(n.id), err)
	}
	own := filepath.Join(all, folder)
	if err := os.MkdirAll(own, 0o700); err != nil {
		return nil, err
	}
	env := environment(cards)
	for key, value := range cfg.Env {
		if _, planned := env[key]; !planned {
			env[key] = value
		}
	}
	return engine.New(engine.Config{Kind: cluster.Ollama, Command: command, ModelsDir: dir, Env: env}, engine.Deps{
		Log: n.log, DataDir: own, Environ: os.Environ(), Changed: n.touch, Hidden: passing, Answered: observers.Answered, Elsewhere: observers.Elsewhere,
	})
}

// runSplit runs the split models that this node leads, until ctx ends.
func (n *Node) runSplit(ctx context.Context) {
	if err := endSplitOrphans(n.cfg.Node.DataDir, n.log); err != nil {
		n.log.Warn("cannot end the engine of a split model that an earlier run has left", "err", err)
	}
	n.split.Run(ctx)
}

// endSplitOrphans ends the engines of split models that an earlier run of this node has left behind.
func endSplitOrphans(dataDir string, log *slog.Logger) error {
	folders, err := filepath.Glob(filepath.Join(dataDir, datadir.Split, "*"))
	for _, folder := range folders {
		err = errors.Join(err, engine.EndOrphan(folder, log))
	}
	return err
}

// planSplit spreads a model of this node over its machine and those that lend memory, except without.
func (n *Node) planSplit(ctx context.Context, m cluster.Model, had map[cluster.NodeID]int64, without []cluster.NodeID) (split.Plan, error) {
	layout, err := n.models.Layout(m.Digest)
	if err != nil {
		return split.Plan{}, err
	}
	machines := n.splitMachines(ctx, had, without)
	n.meter.Fill(ctx, n.View(), machines)
	window, answers := cmp.Or(layout.Context, n.engineNumber("OLLAMA_CONTEXT_LENGTH"), split.DefaultContext), max(1, n.engineNumber("OLLAMA_NUM_PARALLEL"))
	in := split.Input{Model: m.Name, Layout: layout, Context: window * answers, Lead: n.id, Machines: machines}
	if err := m.Footprint.CannotSpread(m.Name); err != nil && !lend.LeadsWithPatches(cmp.Or(n.cfg.Engine.Command, "ollama")) {
		in.Unreadable = err
	}
	plan, err := split.Choose(in)
	plan.Context = window // of each answer
	if err != nil && !errors.Is(err, split.ErrSlow) {
		return plan, err
	}
	lead := machines[slices.IndexFunc(machines, func(m split.Machine) bool { return m.ID == n.id })] // each plan has its lead
	unmeasured := lead.Cards == 0 || lead.CardSpeed == 0
	if self := n.View().SelfNode(); self.Accelerated() && unmeasured && plan.LeadLayers > 0 {
		plan.Text += "; the graphics card of " + self.Name + " makes it faster"
	} else if err != nil { // better than nothing, once the model is split
		plan.Slow, plan.Text = true, fmt.Sprint(plan.Text, "; ", split.ErrSlow)
	}
	return plan, nil
}

// engineNumber returns a number from the environment of this node's Ollama, or 0.
func (n *Node) engineNumber(variable string) int {
	number, err := strconv.Atoi(cmp.Or(n.cfg.Engine.Env[variable], os.Getenv(variable)))
	if err != nil {
		return 0
	}
	return max(number, 0)
}

// awaitPlan waits until the lead of a split model has told how it runs the model, but not while it still fetches the files.
func (n *Node) awaitPlan(ctx context.Context, model string) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	for ctx.Err() == nil {
		if w, ok := n.member.State().WantedModel(model); !ok || !w.Split || slices.ContainsFunc(n.View().Replicas(model), func(r cluster.Replica) bool {
			return r.Model.Spread != "" && slices.Contains(w.Nodes, r.Node.ID)
		}) {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// splitMachines returns the machines that can compute a part of a model now.
func (n *Node) splitMachines(ctx context.Context, had map[cluster.NodeID]int64, without []cluster.NodeID) (machines []split.Machine) {
	for _, node := range n.View().Nodes {
		switch {
		case node.Condition == cluster.Dead || node.State != cluster.Active || node.Leaving:
		case node.ID == n.id:
			machines = append(machines, n.asLead(ctx, node, had))
		case !slices.Contains(without, node.ID):
			machines = append(machines, split.LenderOf(node, had[node.ID]))
		}
	}
	return machines
}

// asLead returns this machine as the lead of a plan. The View may be half a minute old, and count an engine that has just ended.
func (n *Node) asLead(ctx context.Context, self *cluster.Node, had map[cluster.NodeID]int64) split.Machine {
	node := *self
	now := n.machine.Latest()
	if len(had) > 0 { // else the cards may sleep on
		now = n.machine.Measure(ctx)
	}
	node.Machine = n.counted(now)
	lead := split.MachineOf(&node)
	if now.Accelerated() { // llama.cpp's programs come together, so llama-server has the cards of ggml-rpc-server
		if cards, known := n.lender.Cards(ctx); known && len(cards) == 0 {
			lead.OnCards = 0
		}
	}
	own := cardMemory(now)
	own.Free = min(own.Free, lead.OnCards)
	main := n.machine.Space(ctx).Memory
	main.Free += had[n.id] - main.Total/20
	now.Memory, now.Room = main, &cluster.Room{All: cluster.Memory{Total: main.Total + own.Total, Free: main.Free + own.Free}}
	now = n.counted(now)
	lead.Free = now.ForModels().All.Free
	return lead
}

// borrow has another node lend memory. A lender may hear a moment late that this node leads the model.
func (n *Node) borrow(ctx context.Context, lender cluster.NodeID, model string, wish cluster.LoanWish) (split.Loan, error) {
	l, err := lend.Borrow(ctx, n.host, lender, model, wish)
	for began := time.Now(); errors.Is(err, cluster.ErrNotAllowed) && time.Since(began) < agreementLag; {
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
		l, err = lend.Borrow(ctx, n.host, lender, model, wish)
	}
	if err != nil {
		return split.Loan{}, err
	}
	return split.Loan{Addr: l.Addr, Layers: l.Layers, Lost: l.Lost, Why: l.Err, Release: l.Release, Work: l.Work, Waited: l.Waited}, nil
}

// EndOrphan ends the engine that a killed node of a data directory has left behind, for one that is
// not started again.
func EndOrphan(dataDir string, log *slog.Logger) error {
	return errors.Join(engine.EndOrphan(dataDir, log), lend.EndOrphans(dataDir, log), endSplitOrphans(dataDir, log))
}
