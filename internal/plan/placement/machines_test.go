package placement_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// oneGPU adds a GPU to the node's main memory.
func oneGPU(total, free int64) change {
	return func(n *cluster.Node) {
		fast := cluster.Memory{Total: total, Free: free}
		n.OS, n.Arch, n.GPUs = "linux", "amd64", []string{cluster.NVIDIA}
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Memory: fast, Use: cluster.Expected}}
		n.Room = &cluster.Room{Fast: fast, All: cluster.Memory{Total: n.Memory.Total + total, Free: n.Memory.Free + free}}
	}
}

// mac gives the node Apple silicon, which computes in three quarters of the main memory.
func mac(n *cluster.Node) {
	fast := cluster.Memory{Total: n.Memory.Total * 3 / 4, Free: n.Memory.Free * 3 / 4}
	n.OS, n.Arch, n.Room = "darwin", "arm64", &cluster.Room{All: n.Memory, Fast: fast}
	n.Accelerators = []cluster.Accelerator{{Maker: cluster.Apple, Memory: fast, Unified: true, Use: cluster.Expected}}
}

func server(n *cluster.Node) { n.OS, n.Arch, n.Room = "linux", "amd64", &cluster.Room{All: n.Memory} }

// unknownGPU gives the node a GPU of which only the maker is known.
func unknownGPU(n *cluster.Node) {
	n.Room = &cluster.Room{}
	n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
}

func TestReplicasGoWhereTheModelRunsFastest(t *testing.T) {
	small := memory(16*gb, 8*gb)
	nodes := []*cluster.Node{
		node("server", memory(256*gb, 250*gb), server),
		node("sliver", oneGPU(4*gb, 4*gb)),
		node("half", oneGPU(12*gb, 12*gb)),
		node("playing", small, oneGPU(24*gb, gb)), // a game ends, and the replica stays
		node("studio", mac),
		node("air", small, mac),
	}
	in := placement.Input{View: cluster.NewView("a", now, nodes)}
	got, refusals, err := placement.Choose(placement.Config{}, in, want(cluster.EveryNode), 20*gb, nil)
	if diff := cmp.Diff([]cluster.NodeID{"studio", "playing", "half", "sliver", "server"}, got); diff != "" || err != nil {
		t.Errorf("chosen (-want +got):\n%s%v", diff, err)
	}
	if len(refusals) != 1 || refusals[0].Why != "needs 18.6 GiB of memory, has 14.9 GiB" {
		t.Errorf("refusals: %v", refusals)
	}
}

func TestReplicasStayWhenAFasterNodeJoins(t *testing.T) {
	pc := func(changes ...change) *cluster.Node {
		return node("pc", append(changes, memory(16*gb, 8*gb), oneGPU(8*gb, 8*gb))...)
	}
	expect(t, input(want(2), node("a", with(right), server), node("b", with(right), server), pc()))
	expect(t, input(want(2), node("a", with(right), server), node("b", fetching("m", right), server), pc()))
	expect(t, input(want(1), node("a", with(right), loaded(0), server), pc(with(right))), "remove a m:latest")
}

func TestOneMachinesCacheSaysNothingAboutAnother(t *testing.T) {
	parallel := func(n *cluster.Node) {
		n.Loaded = []cluster.Loaded{{Name: "m:latest", Digest: right, Size: 23 * gb, VRAM: 23 * gb, ContextLength: 32768}}
	}
	expect(t, input(want(2), node("a", with(right), parallel), node("laptop", memory(8*gb, 4*gb))), "fetch laptop M")
}

func TestAMachineThatAUserNamesIsNotRefusedForMemory(t *testing.T) {
	small := memory(2*gb, gb)
	expect(t, input(want(2), node("a", with(right)), node("b", small)))
	expect(t, input(want(2, also("b")), node("a", with(right)), node("b", small)), "fetch b M")
	expect(t, input(want(2, only("a", "b")), node("a", with(right)), node("b", small)), "fetch b M")
	expect(t, input(want(2, only("a", "b", "c")), node("a", with(right)), node("b", small, oneGPU(gb, gb)), node("c")), "fetch c M")
}

func TestAPreloadPushesNoModelOffTheGPU(t *testing.T) {
	other := func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "other:latest"}} }
	w, little := want(1, preloaded), memory(16*gb, gb)
	expect(t, input(w, node("a", with(right), little, oneGPU(24*gb, 20*gb), other)), "load a m:latest")
	expect(t, input(w, node("a", with(right), oneGPU(24*gb, 2*gb), other)))
	expect(t, input(w, node("a", with(right), oneGPU(2*gb, 2*gb))), "load a m:latest") // partly on the CPU
	expect(t, input(w, node("a", with(right), little, oneGPU(2*gb, 2*gb))))
}

// The model needs less than 5 GB, but Ollama evicts another one if that is more than 80% of the free VRAM.
func TestAPreloadStaysBelowOllamasThresholdForEviction(t *testing.T) {
	other := func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "other:latest"}} }
	w := want(1, preloaded)
	expect(t, input(w, node("a", with(right), oneGPU(24*gb, 5*gb), other)))
	expect(t, input(w, node("a", with(right), oneGPU(24*gb, 7*gb), other)), "load a m:latest")
}

func TestAnEngineThatGetsNoCopiesKeepsItsOwn(t *testing.T) {
	closed := func(n *cluster.Node) {
		n.Engine.NoCopies = &cluster.Obstacle{Why: "it is out of reach", Remedy: "change a line"}
	}
	expect(t, input(want(2), node("a", with(right)), node("b", closed), node("c", memory(8*gb, gb))), "fetch c M")
	expect(t, input(want(2), node("a", with(right)), node("b", with(right), closed), node("c")))
	expect(t, input(want(3), node("a", with(right), closed), node("b"), node("c")), "fetch b M") // from the registry, so only one
	_, _, err := placement.Choose(placement.Config{}, input(want(1), node("b", closed)), want(1), gb, nil)
	if err == nil || !strings.HasSuffix(err.Error(), "b: it is out of reach: change a line") {
		t.Error(err)
	}
}
