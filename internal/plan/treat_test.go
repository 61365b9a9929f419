package plan

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func TestARefusedRemedyTakesNobodysTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		noticed := time.Now()
		time.Sleep(time.Hour)
		var nodes []*cluster.Node
		var faults []cluster.Incident
		for _, id := range []string{"a", "b", "c", "d", "e", "f"} {
			nodes = append(nodes, node(id))
			if id < "c" {
				faults = append(faults, cluster.Incident{ID: id, Class: cluster.OutOfMemory, Severity: cluster.Warning, Noticed: noticed, Confirmed: time.Now().Add(time.Hour), Machines: []cluster.Affected{{ID: cluster.NodeID(id)}}})
			}
		}
		p := New(Deps{Log: slog.New(slog.DiscardHandler), Remedies: func(treated, resting []cluster.NodeID) (due []Step, ask bool) {
			for _, next := range heal.Next(heal.Input{Now: time.Now(), View: cluster.NewView("a", time.Now(), nodes), Incidents: faults, Treated: treated, BackingOff: resting}) {
				due = append(due, Step{Remedy: next.Remedy, Kind: Treat, Node: next.Node})
			}
			return due, true
		}})
		steps := &executor{deps: p.deps, ctx: t.Context(), last: map[target]*attempt{}}
		p.startRemedies(steps)
		if l := steps.list(); len(l) != 1 || l[0].Node != "a" || steps.cancel(l[0].ID) != nil {
			t.Fatalf("%+v", l)
		}
		time.Sleep(time.Minute)
		p.startRemedies(steps)
		if l := steps.list(); len(l) != 2 || l[0].Node != "b" {
			t.Errorf("after a refused remedy for a, b gets none: %+v", l)
		}
	})
}

func TestAUserCanUndoARest(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	machine := heal.NewWorker(heal.WorkerDeps{
		Log: log, File: filepath.Join(t.TempDir(), "remedies.json"), Changed: func() {},
		Machine: func() cluster.Machine { return cluster.Machine{} },
	})
	steps := &executor{ctx: t.Context(), last: map[target]*attempt{}, deps: Deps{
		Log: log, Peers: peercall.Caller{Name: func(id cluster.NodeID) string { return string(id) }},
		Do: func(ctx context.Context, s Step, _ func([]byte) error) error { return machine.Do(ctx, s.Remedy) },
	}}
	rest := Step{Kind: Treat, Node: "a", Remedy: cluster.Remedy{Kind: cluster.Rest}}
	<-steps.begin(rest).done
	if machine.Resting() == "" {
		t.Fatal("the machine does not rest")
	}
	err := steps.cancel(rest.id())
	steps.work.Wait()
	if why, l := machine.Resting(), steps.list(); err != nil || why != "" || l[0].State != Cancelled {
		t.Errorf("%v, %q, %+v", err, why, l)
	}
}
