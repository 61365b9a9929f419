package local

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/window"
)

// countingEngine counts its requests, and fails them.
type countingEngine struct{ requests int }

func (c *countingEngine) RoundTrip(*http.Request) (*http.Response, error) {
	c.requests++
	return nil, errors.New("no response")
}

func TestAModelIsNotRestoredAfterItsEngineHasRestarted(t *testing.T) {
	for restarts, wantsLoad := range []bool{true, false} {
		pinned := cluster.Loaded{Name: "m:latest", Digest: "d", ExpiresAt: time.Now().AddDate(200, 0, 0)}
		self := &cluster.Node{ID: "self", Condition: cluster.Alive, State: cluster.Active}
		self.Engine = &cluster.Engine{Kind: cluster.Ollama, Condition: cluster.EngineReady}
		self.Models = []cluster.Model{{Name: pinned.Name, Digest: pinned.Digest}}
		self.Loaded = []cluster.Loaded{pinned}

		var engine countingEngine
		e := New(window.Default(), Deps{
			Log:     slog.New(slog.DiscardHandler),
			View:    func() *cluster.View { return cluster.NewView("self", time.Now(), []*cluster.Node{self}) },
			Own:     &engine,
			Refresh: func(context.Context, cluster.Target) {},
			Busy:    func() int { return 0 },
			Changed: func() {},
		})
		e.Describe(self)
		lost := e.lossOf(self.Main(), pinned, lostToOther)

		self.Loaded = nil
		self.Engine.Restarts = int64(restarts)
		e.Describe(self)
		err := e.restore(t.Context(), lost)
		if loads := engine.requests > 0; loads != wantsLoad {
			t.Errorf("after %d restarts: got a load: %t (%v), want %t", restarts, loads, err, wantsLoad)
		}
	}
}
