package split_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/split"
)

// newCrowdedHead is the head node of three models. The only lender has room for "big" or "other", and never for "huge".
func newCrowdedHead(t *testing.T) *head {
	l := &head{t: t, nodes: map[cluster.NodeID]cluster.Node{}, lost: map[cluster.NodeID]chan struct{}{}}
	for _, id := range []cluster.NodeID{"lead", "a"} {
		l.nodes[id] = cluster.Node{ID: id, Name: string(id), Condition: cluster.Alive, State: cluster.Active}
	}
	s := cluster.NewState()
	for _, name := range []string{"big:latest", "other:latest", "huge:latest"} {
		s.Models[name] = cluster.Desired{Name: name, Digest: digest, Replicas: 1, Nodes: []cluster.NodeID{"lead"}, Split: true}
		l.change("lead", func(n *cluster.Node) { n.Models = append(n.Models, cluster.Model{Name: name, Digest: digest}) })
	}
	lent := func() int64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return int64(l.lent)
	}
	l.Runner = split.New(split.Deps{
		Log: slog.New(slog.DiscardHandler), View: l.view, Unload: func(context.Context, string) error { return nil }, Changed: func() {}, Start: l.start, State: func() *cluster.State { return s },
		Plan: func(_ context.Context, m cluster.Model, had map[cluster.NodeID]int64, without []cluster.NodeID) (split.Plan, error) {
			if m.Name == "huge:latest" || lent() > had["a"] || len(without) > 0 {
				return split.Plan{}, errors.New("memory is missing")
			}
			return split.Plan{Parts: []split.Part{{Lender: "a", Layers: 4, Bytes: 1}}}, nil
		},
		Borrow: func(ctx context.Context, lender cluster.NodeID, model string, asked cluster.LoanRequest) (split.Loan, error) {
			if lent() > 0 {
				return split.Loan{}, errors.New("nothing is left")
			}
			return l.borrow(ctx, lender, model, asked)
		},
	})
	go l.Run(t.Context())
	return l
}

func TestAnIdleSplitModelMakesRoomForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCrowdedHead(t)
		for _, pause := range []time.Duration{0, time.Minute} {
			for _, model := range []string{"big", "other"} {
				time.Sleep(pause)
				began := time.Now()
				if text, status := l.ask(model); status != http.StatusOK || time.Since(began) > 5*time.Second {
					t.Errorf("%s after %v: %d %s", model, time.Since(began), status, text)
				}
			}
		}
	})
}

func TestASplitModelIsNotEvictedInVainOrInMidResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCrowdedHead(t)
		l.expect("a")
		big := l.started()[0]
		time.Sleep(time.Hour)
		if _, status := l.ask("huge"); status != http.StatusInsufficientStorage || big.ended.Load() {
			t.Fatalf("a model that cannot fit: status %d, evicted: %v", status, big.ended.Load())
		}
		big.busy.Store(true)
		began := time.Now()
		time.AfterFunc(time.Hour, func() { big.busy.Store(false) })
		if text, status := l.ask("other"); status != http.StatusOK || time.Since(began) < time.Hour {
			t.Errorf("beside an answer of an hour, after %v: %d %s", time.Since(began), status, text)
		}
	})
}
