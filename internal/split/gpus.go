package split

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// llama.cpp computes on 16 devices at most. Two of them may be the head node's CPU and its BLAS library.
const (
	maxDevices     = 14
	maxLentDevices = 12
)

// MachineOf returns what a node's report says about it as a head node and as a lender. Meter.Fill adds the speeds.
func MachineOf(n *cluster.Node) Machine {
	room := n.ForModels()
	m := Machine{ID: n.ID, Name: n.Name, Free: max(room.All.Free-n.Memory.Total/20, 0)}
	m.GPUs = min(room.Fast.Total, max(room.All.Total-n.Memory.Total/10, 0)) // the system needs a part of unified memory
	m.OnGPUs = room.Fast.Free
	for _, a := range n.Accelerators {
		if a.Works() {
			m.OnGPUs = max(m.OnGPUs-cluster.GPUHeadroom, 0)
		}
	}
	if n.Lends != nil && n.Unavailable == "" {
		m.Lent = min(n.Lends.Free, n.Lends.Total)
	}
	return m
}

// LenderOf is like MachineOf, but counts only the GPUs that the node's ggml-rpc-server can use. had is the number of bytes that were
// just released on the node, which its report may not show yet.
func LenderOf(n *cluster.Node, had int64) Machine {
	m := MachineOf(n)
	if n.Lends == nil || n.Unavailable != "" {
		return m
	}
	m.Lent = min(n.Lends.Free+had, n.Lends.Total)
	free := n.Lends.VRAM
	if m.GPUs > 0 {
		free = min(free, n.ForModels().Fast.Free+had)
	}
	m.OnGPUs = max(free-int64(n.Lends.GPUs)*cluster.GPUHeadroom, 0)
	return m
}

// alone returns the plan for a model that the head node's usual engine runs. The reason follows the word "because".
func (s *search) alone(reason string) Plan {
	head := *s.head
	head.OnGPUs = head.GPUs
	seconds := head.seconds(s.Layout.Rest.Read+s.read[len(s.read)-1], s.memory[len(s.memory)-1])
	text := fmt.Sprintf("runs on %s alone, because %s", head.Name, reason)
	return Plan{Whole: true, Context: s.Context, Speed: 1 / max(seconds, 1e-6), Text: text}
}

// askFor returns what to ask of the lender of a part.
func (p Plan) askFor(part Part) cluster.LoanRequest {
	return cluster.LoanRequest{Bytes: part.Bytes, Layers: part.Sizes, GPUs: maxLentDevices/len(p.Parts) - 1} // one device is its CPU
}

// tensorSplit returns the devices of a plan in the order of their layers, and the number of layers on each. The head node's CPU is
// not among them: it gets those of the first layers for which the head node's GPUs have no room. llama.cpp numbers the devices of
// all loans consecutively.
func tensorSplit(plan Plan, loans []Loan, gpus []cluster.GPU) (devices []string, layers []int) {
	var lent []int
	for i, p := range plan.Parts {
		if lent = append(lent, loans[i].Layers...); len(loans[i].Layers) == 0 {
			lent = append(lent, p.Layers)
		}
	}
	lent[len(lent)-1]++ // the output layer, which LLAMA_ARG_OVERRIDE_TENSOR keeps on the head node

	gpus = gpus[:min(len(gpus), max(maxDevices-len(lent), 0))]
	lastFirst := slices.Clone(plan.HeadSizes)
	slices.Reverse(lastFirst)
	for i, n := range slices.Backward(cluster.FillGPUs(gpus, lastFirst)) {
		if n > 0 {
			devices, layers = append(devices, gpus[i].Name), append(layers, n)
		}
	}
	for i, n := range lent {
		devices, layers = append(devices, "RPC"+strconv.Itoa(i)), append(layers, n)
	}
	return devices, layers
}
