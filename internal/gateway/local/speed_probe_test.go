package local

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// While Ollama loads the owner's model, its list is empty and its GPU idle. A load that it queues meanwhile may evict that model.
func TestABackgroundLoadIsRefusedWhileTheOwnerMayBeLoadingAModel(t *testing.T) {
	self := &cluster.Node{Engine: &cluster.Engine{}, Spare: cluster.IsSpare}
	fields, err := dialect.ReadRequest(dialect.GenerateRoute, []byte(`{"model":"m"}`))
	if err != nil {
		t.Fatal(err)
	}
	for mayBeLoading, want := range map[bool]error{false: nil, true: ErrNotSpare} {
		e := New(Deps{
			View:         func() *cluster.View { return cluster.NewView(self.ID, time.Now(), []*cluster.Node{self}) },
			Refresh:      func(context.Context, cluster.Target) {},
			IsIdle:       func(context.Context, bool) bool { return true },
			MayBeLoading: func(context.Context) bool { return mayBeLoading },
		})
		call := Call{Request: &cluster.Request{Path: dialect.GenerateRoute, Model: "m"}, Fields: &fields}
		v := &visit{e: e, Call: call, ctx: t.Context(), target: self.Main()}
		if err := v.admitSpeedProbe(); !errors.Is(err, want) {
			t.Errorf("while a model may be loading (%t): %v, want %v", mayBeLoading, err, want)
		}
	}
}
