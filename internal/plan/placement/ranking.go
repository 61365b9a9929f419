package placement

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// domains are a node's zone, rack and host. The nodes of one domain may fail together. A missing label is "".
type domains [3]string

func domainsOf(n *cluster.Node) (d domains) {
	for i, label := range [...]string{"zone", "rack", "host"} {
		d[i] = n.Labels[label]
	}
	if d[1] != "" { // two zones may use the same rack numbers
		d[1] = d[0] + "\x00" + d[1]
	}
	return d
}

// ranking orders candidates for the next replica, by what the chosen nodes lack.
type ranking struct {
	chosen [len(domains{})]map[string]int // how many are in each zone, rack and host
	vram   int64                          // the greatest rating.vram among them
	speed  int64                          // the greatest rating.speed among them
}

func (r *ranking) addChosen(c *candidate) {
	for i, name := range c.domains {
		if r.chosen[i] == nil {
			r.chosen[i] = map[string]int{}
		}
		if name != "" {
			r.chosen[i][name]++
		}
	}
	r.vram = max(r.vram, c.rating.vram)
	r.speed = max(r.speed, c.rating.speed)
}

// compare sorts the best next node first.
func (r *ranking) compare(a, b *candidate) int {
	order := cmp.Or(
		trueFirst(a.required, b.required), trueFirst(!a.unplugged, !b.unplugged),
		cmp.Compare(a.holding, b.holding), trueFirst(a.available, b.available),
	)
	for i, count := range r.chosen {
		order = cmp.Or(order, cmp.Compare(count[a.domains[i]], count[b.domains[i]]))
	}
	order = cmp.Or(order, slices.Compare(b.score, a.score))
	if order == 0 && a.holding != holdsModel {
		// A node whose replica a user asked for gets a new version in any case.
		order = cmp.Or(
			cmp.Compare(r.reuse(b), r.reuse(a)), cmp.Compare(b.rating.speed, a.rating.speed), trueFirst(a.isAsked(), b.isAsked()),
		)

		// The largest GPU gets one replica. For the others, any GPU that is as fast will do.
		largerGPU := cmp.Compare(max(b.rating.vram, r.vram), max(a.rating.vram, r.vram))
		order = cmp.Or(order, largerGPU, slices.Compare(b.rating.spare[:], a.rating.spare[:]))
	}
	return cmp.Or(order, cmp.Compare(a.node.ID, b.node.ID))
}

// reuse rates a node that lacks the model by whether it has the weights; more is better. While the model would run mostly on the CPU
// on all chosen nodes and on that one, a node that runs it entirely on a GPU is worth a second copy of the weights.
func (r *ranking) reuse(c *candidate) int {
	staysSlow := max(r.speed, c.rating.speed) < halfOnGPU
	isMuchFaster := r.speed < halfOnGPU && c.rating.speed == allOnGPU
	switch {
	case c.rating.hasWeights && !staysSlow:
		return 3
	case isMuchFaster:
		return 2
	case c.rating.hasWeights:
		return 1
	}
	return 0
}

func trueFirst(a, b bool) int { return cmp.Compare(toInt(b), toInt(a)) }

func toInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// keepScore rates a node that holds the model: which replica to keep. The most important figure comes first, and more is better.
func (p *planner) keepScore(r *cluster.Replica) []int64 {
	n, need := r.Node, p.memoryNeeded(r.Model.Of())
	total := memoryOf(n).Total
	return []int64{
		toInt(!r.Model.Placed), // a machine's own replica stays in any case
		speed(n, need),
		toInt(r.Model.Asked), // after the speed, so that pulls on slow machines never make the replica on a fast one a surplus
		toInt(!n.Intermittent),
		gpuSize(n),
		ratio(total, need),
		toInt(n.DiskFree == 0 || n.DiskFree > p.cfg.DiskReserve),
		toInt(r.Loaded != nil),
		total,
		n.DiskFree,
	}
}

// fetchScore rates a node that lacks the model: which one should fetch it. Among equals, their rating decides.
func (p *planner) fetchScore(c *candidate, digest string) []int64 {
	allAway := p.digest(digest).listed && len(p.digest(digest).holders) == 0
	return []int64{
		toInt(c.rating.fits), // a named node may have too little
		toInt(allAway && isSteady(c)),
	}
}

// rating says how well a node suits a model, whether or not it has a replica.
type rating struct {
	fits  bool  // into its memory
	speed int64 // see speed
	vram  int64 // in steps of vramStep, so that equal GPUs get the same figure
	// hasWeights says that the node has more than half of the model's bytes already.
	hasWeights bool
	// spare is the node's capacity for one more model. The most important figure comes first, and more is better. Those that change all
	// the time come after the number of models, so that equal nodes share the models.
	spare [7]int64
}

const (
	vramStep    = 2 << 30
	ampleMemory = 4 // the ratio of a node with four times the memory that a model needs; more is no better
)

func (p *planner) rate(n *cluster.Node, digest string) rating {
	need := p.memoryNeeded(digest)
	memory := memoryOf(n)
	fetches := p.node(n.ID).fetches
	missing := p.missingBytes(n, digest)
	return rating{
		hasWeights: missing < p.size(digest)/2,
		fits:       p.memoryRefusal(n, digest) == "",
		speed:      speed(n, need),
		vram:       add(n.ForModels().Fast.Total, vramStep/2) / vramStep,
		spare: [...]int64{
			min(ratio(memory.Total, need), ampleMemory),
			-int64(len(n.Models) + fetches),
			ratio(memory.Free, need),
			ratio(n.DiskFree, p.diskNeeded(missing)),
			-int64(fetches),
			-int64(n.Slots.Busy) * 1000 / int64(max(1, n.Slots.Total)),
			memory.Free,
		},
	}
}

// compareGPU is positive if r has the better GPU for the model.
func (r rating) compareGPU(other rating) int {
	return cmp.Or(cmp.Compare(r.speed, other.speed), cmp.Compare(r.vram, other.vram))
}

// Two results of speed.
const (
	halfOnGPU = 3
	allOnGPU  = 5
)

// speed rates how fast a model that needs so many bytes runs on a node: 0 on the CPU, 1 to 4 partly on an accelerator, and 5 entirely on
// it. It reads no free memory, because a game or another model takes that only for a while.
func speed(n *cluster.Node, need int64) int64 {
	switch share, known := n.FastShare(need); {
	case !known:
		return 4
	case share == 0:
		return 0
	default:
		return 1 + int64(4*share)
	}
}

// memoryOf returns the node's memory for models. If that is unknown, the node has at least its RAM.
func memoryOf(n *cluster.Node) cluster.Memory { return cmp.Or(n.ForModels().All, n.Memory) }

// ratio rates has/need in powers of two, up to a ratio of 16. If need is unknown, it rates has alone.
func ratio(has, need int64) int64 {
	if need <= 0 {
		return int64(bits.Len64(uint64(max(has, 0))))
	}
	return int64(bits.Len64(uint64(min(max(has, 0)/max(need/2, 1), 32))))
}
