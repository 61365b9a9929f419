package split

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// fakeHost is a node whose other nodes are as far away as links says. A node without a link refuses, and one with an infinite round
// trip never responds.
type fakeHost struct {
	links    map[cluster.NodeID]Link
	dials    atomic.Int32
	measured sync.Map
}

func (h *fakeHost) ID() cluster.NodeID { return "lead" }

func (h *fakeHost) Listen(string) (net.Listener, error) { return nil, errors.ErrUnsupported }

func (h *fakeHost) Dial(_ context.Context, id cluster.NodeID, _ string) (net.Conn, error) {
	h.dials.Add(1)
	link, ok := h.links[id]
	if !ok {
		return nil, errors.New("refused")
	}
	near, far := net.Pipe()
	if link.RoundTrip < time.Hour {
		go serveSpeed(far, 20e9)
	}
	return near, nil
}

func (h *fakeHost) Measure(_ context.Context, id cluster.NodeID) error {
	h.measured.Store(id, true)
	return nil
}

func (h *fakeHost) Link(id cluster.NodeID) cluster.Link {
	if _, ok := h.measured.Load(id); !ok {
		return cluster.Link{}
	}
	return cluster.Link{RoundTrip: h.links[id].RoundTrip, Bandwidth: h.links[id].Bandwidth}
}

func TestAMeterFillsInWhatPlansNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &fakeHost{links: map[cluster.NodeID]Link{"near": {time.Millisecond, 100e6}, "silent": {time.Hour, 1}}}
		gpu := cluster.Node{
			ID: "gpu", Accelerators: []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}, Paces: []cluster.Pace{{Model: "m:latest", Now: 50, Usual: 60}},
			Models: []cluster.Model{{Name: "m", Footprint: &cluster.Footprint{Weights: 20e9, Read: 4e9}}},
		}
		view := cluster.NewView("lead", time.Now(), []*cluster.Node{&gpu})
		meter := NewMeter(host, host)
		meter.readSpeed = func() float64 { return 30e9 }
		for range 2 {
			machines := []Machine{{ID: "lead"}, {ID: "near", Lendable: 1}, {ID: "silent", Lendable: 1}, {ID: "gpu", Lendable: 1}, {ID: "lends nothing"}}
			meter.Fill(t.Context(), view, machines)
			if head, near := machines[0], machines[1]; head.Speed != 30e9 || head.Link != (Link{}) || near.Speed != 20e9 || near.Link != host.links["near"] {
				t.Errorf("lead %+v, near %+v", head, near)
			}
			want := []Machine{
				{ID: "silent", Lendable: 1, Link: Link{RoundTrip: time.Second}},
				{ID: "gpu", Lendable: 1, GPUSpeed: 60 * 4e9}, // it does not respond, but its entry shows a GPU
				{ID: "lends nothing"},
			}
			if diff := cmp.Diff(want, machines[2:]); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		}
		if dials := host.dials.Load(); dials != 4 {
			t.Errorf("%d connections: a node that has answered, or was too slow, is asked again", dials)
		}
	})
}
