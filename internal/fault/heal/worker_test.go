package heal

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func worker(file string, idle, hot *atomic.Bool) *Worker {
	nothing := func(context.Context) error { return nil }
	return NewWorker(WorkerDeps{
		Log: slog.New(slog.DiscardHandler), File: file, Idle: func() bool { return idle.Load() }, Changed: func() {}, Free: nothing,
		Machine:  func() cluster.Machine { return cluster.Machine{} },
		Reload:   func(context.Context, []string) error { return errors.New("no") },
		Check:    func(context.Context, []string) error { return nil },
		Restart:  func(ctx context.Context, frozen bool) error { <-ctx.Done(); return ctx.Err() },
		Has:      func(cluster.FaultClass) bool { return hot.Load() },
		Spared:   func() bool { return !needed.Load() },
		Evidence: func(cluster.FaultClass) time.Time { return time.Now().Add(time.Hour) },
	})
}

// needed says that a model has no other machine.
var needed atomic.Bool

func flags(isIdle, isHot bool) (idle, hot *atomic.Bool) {
	idle, hot = new(atomic.Bool), new(atomic.Bool)
	idle.Store(isIdle)
	hot.Store(isHot)
	return idle, hot
}

func TestAMachineNeverDoesMoreThanItsShareWhoeverLeads(t *testing.T) {
	file := filepath.Join(t.TempDir(), "remedies.json")
	idle, hot := flags(true, false)
	synctest.Test(t, func(t *testing.T) {
		w := worker(file, idle, hot)
		done := 0
		for range 100 {
			if w.Do(t.Context(), cluster.Remedy{Kind: cluster.FreeMemory}) == nil {
				done++
			}
			w = worker(file, idle, hot) // a restart forgets nothing
		}
		if done != maxPerHour {
			t.Errorf("%d remedies in a moment, want %d", done, maxPerHour)
		}
		time.Sleep(time.Hour)
		if err := w.Do(t.Context(), cluster.Remedy{Kind: cluster.FreeMemory}); err != nil {
			t.Errorf("an hour later: %v", err)
		}
	})
}

func TestARemedyWaitsForNobodysResponseAndHangsNotForEver(t *testing.T) {
	idle, hot := flags(false, true)
	synctest.Test(t, func(t *testing.T) {
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		if err := w.Do(t.Context(), cluster.Remedy{Kind: cluster.RestartEngine}); !errors.Is(err, ErrBusy) || len(w.Done()) > 0 {
			t.Errorf("restarting a busy engine: %v", err)
		}
		began := time.Now()
		if err := w.Do(t.Context(), cluster.Remedy{Kind: cluster.RestartEngine, Class: cluster.EngineFrozen}); err == nil || time.Since(began) > remedyTimeout {
			t.Errorf("a restart that hangs: %v after %s", err, time.Since(began))
		}
		if got := w.Done(); len(got) != 1 || got[0].Error == "" {
			t.Errorf("remembers %+v", got)
		}
	})
}

func TestARemedyForAModelThatFailsIsDoneWhenTheModelLoads(t *testing.T) {
	idle, hot := flags(true, false)
	synctest.Test(t, func(t *testing.T) {
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		w.deps.Evidence = func(cluster.FaultClass) time.Time { return time.Time{} } // prompts avoid the model
		tries := 0
		w.deps.Load = func(context.Context, []string) error {
			if tries++; tries < 3 {
				return errors.New("the model does not load")
			}
			return nil
		}
		fails := cluster.Remedy{Incident: "i", Class: cluster.ModelFails, Kind: cluster.FreeMemory}
		check := fails
		check.Kind = cluster.CheckModel
		if err := w.Do(t.Context(), check); err != nil || tries > 0 {
			t.Errorf("the check: %v, and loaded the model %d times beside clients' requests", err, tries)
		}
		for try := range 3 {
			if err := w.Do(t.Context(), fails); (err == nil) != (try == 2) {
				t.Errorf("try %d: %v", try, err)
			}
		}
		if err := w.Do(t.Context(), fails); !errors.Is(err, errNothingNew) {
			t.Errorf("a model that loads is treated again: %v", err)
		}
	})
}

func TestNobodyWaitsForAModelThatIsOnlyTried(t *testing.T) {
	idle, hot := flags(true, false)
	synctest.Test(t, func(t *testing.T) {
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		w.deps.Load = func(ctx context.Context, _ []string) error { // an Ollama gives up after five minutes
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(5*time.Minute - time.Second):
				return errors.New("timed out waiting for llama-server to start")
			}
		}
		began := time.Now()
		time.AfterFunc(time.Minute, func() { idle.Store(false) }) // somebody has a question
		err := w.Do(t.Context(), cluster.Remedy{Incident: "i", Class: cluster.ModelFails, Kind: cluster.FreeMemory})
		if waited := time.Since(began) - time.Minute; waited > time.Second {
			t.Errorf("the client waits for %s", waited)
		}
		if done := w.Done(); err != nil || len(done) != 1 || done[0].Error != "" {
			t.Errorf("the model counts as tried: %v, %+v", err, done)
		}
	})
}

func TestAHotMachineRestsUntilItIsCool(t *testing.T) {
	idle, hot := flags(true, true)
	synctest.Test(t, func(t *testing.T) {
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { w.Run(ctx); close(ended) }()
		if err := w.Do(ctx, cluster.Remedy{Kind: cluster.Rest}); err != nil || w.Resting() == "" {
			t.Fatalf("does not rest: %v", err)
		}
		time.Sleep(time.Minute)
		if w.Resting() == "" {
			t.Error("works while it is hot")
		}
		hot.Store(false)
		time.Sleep(checkRestEvery + time.Second)
		if w.Resting() != "" {
			t.Error("rests although it is cool")
		}
		hot.Store(true)
		if err := w.Do(ctx, cluster.Remedy{Kind: cluster.Rest}); err != nil {
			t.Fatal(err)
		}
		needed.Store(true)
		time.Sleep(checkRestEvery + time.Second)
		needed.Store(false)
		if w.Resting() != "" {
			t.Error("rests although the only other machine with a model has gone to sleep")
		}
		if err := w.Do(ctx, cluster.Remedy{Kind: cluster.Rest}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(restFor)
		if w.Resting() != "" {
			t.Error("rests for ever, although nobody said so again")
		}
		cancel()
		<-ended
	})
}

func TestARemedyOutlivesItsLeaderAndIsNotDoneTwice(t *testing.T) {
	idle, hot := flags(true, false)
	synctest.Test(t, func(t *testing.T) {
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		unloaded, loaded := 0, 0
		w.deps.Evidence = func(cluster.FaultClass) time.Time { return time.Now() }
		w.deps.Reload = func(ctx context.Context, _ []string) error {
			unloaded++
			select {
			case <-time.After(90 * time.Second):
				loaded++
			case <-ctx.Done():
			}
			return ctx.Err()
		}
		remedy := cluster.Remedy{Incident: "i", Class: cluster.OffGPU, Kind: cluster.ReloadModel}
		leads, dies := context.WithTimeout(t.Context(), time.Second)
		defer dies()
		if began := time.Now(); w.Do(leads, remedy) == nil || time.Since(began) > time.Second {
			t.Error("the old leader waits for the remedy")
		}
		if w.Do(t.Context(), remedy) == nil {
			t.Error("the new leader's order was carried out, too")
		}
		time.Sleep(remedyTimeout)
		if done := w.Done(); len(done) != 1 || done[0].Error != "" || unloaded != 1 || loaded != 1 {
			t.Errorf("unloaded %d times, loaded %d times: %+v", unloaded, loaded, done)
		}
	})
}

// The leader's View may not show the driver's state yet.
func TestAMachineKeepsItsGPUWhoeverLeads(t *testing.T) {
	idle, hot := flags(true, false)
	w, n := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot), &cluster.Node{}
	gpu(cluster.CauseDriverUpdated)(n)
	w.deps.Machine = func() cluster.Machine { return n.Machine }
	w.deps.Restart = func(context.Context, bool) error { return nil }
	for _, kind := range []cluster.RemedyKind{cluster.ReloadModel, cluster.FreeMemory, cluster.RestartEngine} {
		if err := w.Do(t.Context(), cluster.Remedy{Incident: "i", Class: cluster.OffGPU, Kind: kind}); err == nil || len(w.Done()) > 0 {
			t.Errorf("%s: %v, did %v", kind, err, w.Done())
		}
	}
}

func TestAModelThatWorksAgainIsNotReloaded(t *testing.T) {
	for _, responds := range []bool{false, true} {
		idle, hot := flags(true, false)
		w := worker(filepath.Join(t.TempDir(), "remedies.json"), idle, hot)
		reloaded := false
		w.deps.Reload = func(context.Context, []string) error { reloaded = true; return nil }
		w.deps.Responds = func(context.Context, []string) bool { return responds }
		w.deps.Load = func(context.Context, []string) error { return nil }

		err := w.Do(t.Context(), cluster.Remedy{Class: cluster.ModelFails, Kind: cluster.ReloadModel})
		if err != nil || reloaded == responds {
			t.Errorf("the model responds: %t; got a reload: %t and the error %v, want one only if it does not", responds, reloaded, err)
		}
	}
}
