package consensus

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// In a history, clients of all nodes write and read registers while links, disks and nodes fail. A register is a model: its value is the
// number of desired replicas, or 0 for a deleted one.

// number returns an environment variable: OLLAMAMAX_HISTORIES is the number of histories, and OLLAMAMAX_SEED the first seed.
func number(variable string, otherwise uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv(variable), 10, 64); err == nil {
		return n
	}
	return otherwise
}

func TestHistoriesWithFaultsAreLinearizable(t *testing.T) {
	first, began := number("OLLAMAMAX_SEED", 1), time.Now()
	histories := number("OLLAMAMAX_HISTORIES", 15)
	var done, failed atomic.Int64
	t.Run("histories", func(t *testing.T) {
		for seed := first; seed < first+histories; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				h := newHistory(seed)
				synctest.Test(t, h.run)
				done.Add(int64(len(h.operations)))
				failed.Add(h.uncertain)
				if got := porcupine.CheckOperationsTimeout(registers, h.operations, time.Minute); got != porcupine.Ok {
					t.Errorf("OLLAMAMAX_SEED=%d OLLAMAMAX_HISTORIES=1: porcupine says %s of\n%s", seed, got, h)
				}
			})
		}
	})
	t.Logf("%d histories with %d operations, %d of them with an unknown outcome, %.0f histories a minute",
		histories, done.Load(), failed.Load(), float64(histories)/time.Since(began).Minutes())
}

// Without ids, a command that is sent again takes effect again. About a third of the histories show it.
func TestCommandsWithoutIDsAreNotLinearizable(t *testing.T) {
	for seed := uint64(1); seed < 50; seed++ {
		h := newHistory(seed)
		h.anonymous = true
		synctest.Test(t, h.run)
		if porcupine.CheckOperationsTimeout(registers, h.operations, time.Minute) == porcupine.Illegal {
			t.Logf("porcupine finds it in history %d", seed)
			return
		}
	}
	t.Error("porcupine notices nothing, so it proves nothing")
}

// history is what clients did and saw while faults happened.
type history struct {
	*rand.Rand
	seed      uint64
	anonymous bool // commands have no ids, so a repetition takes effect again
	tc        *testCluster
	ids       []cluster.NodeID

	clock      atomic.Int64 // orders the calls and returns
	mu         sync.Mutex
	network    *rand.Rand // decides what happens to a command on its way to the leader
	operations []porcupine.Operation
	uncertain  int64
}

// operation is porcupine's input. The output is the value that a client read.
type operation struct {
	register string
	write    bool
	value    int
}

// registers is the model of registers that begin with 0.
var registers = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		parts := map[string][]porcupine.Operation{}
		for _, o := range all {
			register := o.Input.(operation).register
			parts[register] = append(parts[register], o)
		}
		return slices.Collect(maps.Values(parts))
	},
	Init: func() any { return 0 },
	Step: func(state, input, output any) (bool, any) {
		if in := input.(operation); in.write {
			return true, in.value
		}
		return state == output, state
	},
}

func newHistory(seed uint64) *history {
	return &history{Rand: rand.New(rand.NewPCG(seed, 2)), network: rand.New(rand.NewPCG(seed, 3)), seed: seed}
}

// String lists the operations of all clients.
func (h *history) String() string {
	var b strings.Builder
	slices.SortFunc(h.operations, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	for _, o := range h.operations {
		in, until := o.Input.(operation), strconv.FormatInt(o.Return, 10)
		if o.Return == math.MaxInt64 {
			until = "?"
		}
		if in.write {
			fmt.Fprintf(&b, "%s: client %d writes %d (%d to %s)\n", in.register, o.ClientId, in.value, o.Call, until)
		} else {
			fmt.Fprintf(&b, "%s: client %d reads %v (%d to %s)\n", in.register, o.ClientId, o.Output, o.Call, until)
		}
	}
	return b.String()
}

func (h *history) run(t *testing.T) {
	cfg := Config{ApplyTimeout: 3 * time.Second, ReplaceAfter: 2 * time.Second, Voters: 3 + 2*h.IntN(2), SnapshotAfter: 64, SnapshotEvery: 500 * time.Millisecond}
	dirs := ""
	if h.seed%50 == 0 { // real disks cannot hang on demand
		dirs = t.TempDir()
	}
	h.tc = newTestCluster(t, cfg)
	h.tc.dirs, h.tc.mems = dirs, map[cluster.NodeID]*memory{}
	h.ids = []cluster.NodeID{"a", "b", "c", "d", "e"}[:3+2*h.IntN(2)]
	for _, id := range h.ids {
		if dirs == "" {
			h.tc.mems[id] = newMemory()
		}
	}
	h.tc.grow(h.ids...)
	h.tc.forward = h.forward

	var clients sync.WaitGroup
	for i, id := range h.ids {
		rng := rand.New(rand.NewPCG(h.seed, uint64(10+i)))
		clients.Go(func() { h.client(i, id, rng) })
	}
	done := make(chan struct{})
	go func() {
		clients.Wait()
		close(done)
	}()
	for running := true; running; {
		h.fault()
		select {
		case <-done:
			running = false
		case <-time.After(time.Duration(h.IntN(3000)) * time.Millisecond):
		}
	}
	h.mend()
}

// fault breaks something, or repairs the network.
func (h *history) fault() {
	some := h.ids[h.IntN(len(h.ids))]
	switch h.IntN(8) {
	case 0, 7:
		h.tc.net.heal()
	case 1:
		h.tc.net.cut(some)
	case 2:
		h.tc.net.cut(some, h.ids[h.IntN(len(h.ids))])
	case 3:
		for _, to := range h.ids {
			if to != some && h.IntN(2) == 0 {
				h.tc.net.cutOneWay(some, to)
			}
		}
	case 4:
		h.tc.mems[some].hang(h.IntN(3) > 0)
	case 5:
		h.tc.mems[some].hang(false)
		if _, up := h.tc.node(some); up {
			h.tc.kill(some)
		} else {
			h.tc.open(some)
		}
	case 6:
		if n, up := h.tc.node(some); up {
			ctx, cancel := context.WithTimeout(n.ctx, time.Second)
			defer cancel()
			_ = n.Transfer(ctx, "") // it may not lead
		}
	}
}

// mend ends all faults. Then all nodes must get the same State, and none may find that the cluster lost something.
func (h *history) mend() {
	h.tc.net.heal()
	for _, id := range h.ids {
		h.tc.mems[id].hang(false)
		if _, up := h.tc.node(id); !up {
			h.tc.open(id)
		}
	}
	nodes := h.tc.all()
	h.tc.eventually("the cluster agrees again", func() bool { return h.tc.drain(nodes[0], "a", true) == nil })
	for _, n := range nodes[1:] {
		h.tc.eventually("all nodes have the same State", func() bool { return reflect.DeepEqual(n.State(), nodes[0].State()) })
	}
	time.Sleep(3 * time.Second) // time for comparisons
	for _, n := range nodes {
		if fork := n.Fork(); fork != nil {
			h.tc.t.Errorf("%s believes that the leader lost changes: %+v", n.id, fork)
		}
	}
}

// forward brings a command to the leader, as a network does: it may lose the command or the response, or bring the command after the sender
// has given up.
func (h *history) forward(ctx context.Context, leader *testNode, cmd cluster.Command) (uint64, error) {
	lost := errors.New("connection lost")
	h.mu.Lock()
	fate, late := h.network.IntN(20), time.Duration(h.network.IntN(2000))*time.Millisecond
	h.mu.Unlock()
	switch fate {
	case 0:
		return 0, lost
	case 1:
		_, _ = leader.ApplyAsLeader(ctx, cmd)
		return 0, lost
	case 2:
		go func() {
			time.Sleep(late)
			_, _ = leader.ApplyAsLeader(leader.ctx, cmd)
		}()
		return 0, lost
	}
	return leader.ApplyAsLeader(ctx, cmd)
}

// client writes and reads registers through one node.
func (h *history) client(number int, id cluster.NodeID, rng *rand.Rand) {
	digest := strings.Repeat("d", 64)
	for range 25 {
		time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
		n, up := h.tc.node(id)
		if !up {
			continue
		}
		in := operation{register: []string{"x", "y"}[rng.IntN(2)], write: rng.IntN(2) == 0}
		cmd := cluster.Command{At: time.Now(), Update: &cluster.Update{ID: id}} // changes nothing, and waits for all earlier commits
		if in.write {
			in.value = rng.IntN(5)
			cmd.Update, cmd.Place = nil, &cluster.Place{Model: in.register, Digest: &digest, Replicas: new(cluster.Replicas(in.value))}
			if in.value == 0 {
				cmd.Place, cmd.Forget = nil, &cluster.Forget{Model: in.register}
			}
		}
		if !h.anonymous {
			cmd.ID = cluster.NewCommandID()
		}
		o := porcupine.Operation{ClientId: number, Input: in, Call: h.clock.Add(1)}
		err := n.Apply(n.ctx, cmd)
		if w, ok := n.State().DesiredModel(in.register); ok {
			o.Output = int(w.Replicas)
		} else {
			o.Output = 0
		}
		o.Return = h.clock.Add(1)
		switch cluster.ErrorCode(err) { // as a client of the API gets it
		case "", "uncertain":
			if err != nil && !in.write {
				continue
			}
		default: // it had no effect
			continue
		}
		h.mu.Lock()
		if err != nil { // it may take effect at any time
			o.Return = math.MaxInt64
			h.uncertain++
		}
		h.operations = append(h.operations, o)
		h.mu.Unlock()
	}
}
