package split

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const gb = 1e9

// llama70B is about Llama 3.1 70B with 4 bits a weight: 39.6 GiB.
func llama70B() cluster.Layout {
	l := cluster.Layout{Rest: cluster.Layer{Weights: 1.5 * gb, Read: 0.9 * gb}, Width: 8192, Vocabulary: 128256}
	for range 80 {
		l.Layers = append(l.Layers, cluster.Layer{Weights: 0.51 * gb, Read: 0.51 * gb, PerToken: 4096})
	}
	return l
}

// experts is a model of the same size that reads a tenth of its weights for each token.
func experts() cluster.Layout {
	l := llama70B()
	for i := range l.Layers {
		l.Layers[i].Read /= 10
	}
	return l
}

func TestAPlanSaysWhatToExpect(t *testing.T) {
	t.Parallel()
	studio := Machine{ID: "s", Name: "studio", Free: 30 * gb, Speed: 60 * gb}
	closet := Machine{ID: "c", Name: "closet", Free: 8 * gb, Lendable: 24 * gb, Speed: 30 * gb}
	attic := Machine{ID: "a", Name: "attic", Lendable: 24 * gb, Speed: 30 * gb}
	far := closet
	far.Link = Link{RoundTrip: 60 * time.Millisecond, Bandwidth: 5e6}
	for _, tc := range []struct {
		name     string
		layout   cluster.Layout
		machines []Machine
		text     string
		layers   []int // the head node's, then the lenders'
		slow     bool
	}{
		{"two machines", experts(), []Machine{studio, closet}, "about 9 tokens/s across studio and closet; the first start takes about 2 minutes", []int{53, 27}, false},
		{"the faster lender", experts(), []Machine{studio, closet, {ID: "a", Name: "attic", Lendable: 24 * gb, Speed: 40 * gb}}, "about 10 tokens/s across studio and attic; the first start takes about 2 minutes", []int{53, 27}, false},
		{
			"the network is the limit", experts(),
			[]Machine{studio, far},
			"about 5 tokens/s across studio and closet; the network link to closet is the bottleneck; the first start takes about 46 minutes",
			[]int{53, 27},
			false,
		},
		{
			"three machines if two are too small", experts(),
			[]Machine{{ID: "s", Name: "studio", Free: 10 * gb, Speed: 60 * gb}, closet, attic},
			"about 7 tokens/s across studio, closet and attic; the first start takes about 6 minutes",
			[]int{15, 35, 30},
			false,
		},
		{"slower than people read", llama70B(), []Machine{studio, closet}, "about 1.1 tokens/s across studio and closet; the first start takes about 2 minutes", []int{53, 27}, true},
	} {
		plan, err := Choose(Input{Model: "big", Layout: tc.layout, Machines: tc.machines, Head: "s"})
		layers := []int{plan.HeadLayers}
		for _, p := range plan.Parts {
			layers = append(layers, p.Layers)
		}
		if plan.Text != tc.text || !slices.Equal(layers, tc.layers) || errors.Is(err, ErrSlow) != tc.slow || (err != nil) != tc.slow {
			t.Errorf("%s: %q with layers %v, %v; want %q with %v", tc.name, plan.Text, layers, err, tc.text, tc.layers)
		}
	}
}

func TestARefusalHasTheNumbers(t *testing.T) {
	t.Parallel()
	head, lender := Machine{ID: "s", Name: "studio", Free: 20 * gb}, Machine{ID: "c", Name: "closet", Lendable: 12 * gb}
	for _, tc := range []struct {
		name     string
		machines []Machine
		want     string
	}{
		{"too small together", []Machine{head, lender}, "big needs 41.3 GiB of memory with a context window of 4096 tokens; studio has 18.6 GiB free and closet lends 11.2 GiB: that is 11.5 GiB too little"},
		{"nobody lends", []Machine{head}, "big needs 41.3 GiB of memory with a context window of 4096 tokens; studio has 18.6 GiB free, and no other node is lending memory right now (see engine.lend)"},
		{
			"the lead lends only itself",
			[]Machine{{ID: "s", Name: "studio", Free: 20 * gb, Lendable: 30 * gb}},
			"big needs 41.3 GiB of memory with a context window of 4096 tokens; studio has 18.6 GiB free, and no other node is lending memory right now (see engine.lend)",
		},
		{
			"slower than people read",
			[]Machine{{ID: "s", Name: "studio", Free: 30 * gb}, {ID: "c", Name: "closet", Lendable: 30 * gb}},
			"big would be slower than reading speed (5 tokens/s): about 0.2 tokens/s across studio and closet; the first start takes about 2 minutes",
		},
		{"the lead is away", []Machine{lender}, "the head node, which has the files of big, is not available"},
		{
			"parts smaller than a layer",
			[]Machine{{ID: "s", Name: "studio", Free: 44 * gb}, {ID: "c", Name: "closet", Lendable: 0.7 * gb}},
			"big needs 41.3 GiB of memory with a context window of 4096 tokens; studio has 41 GiB free and closet lends 668 MiB: that is enough in total, but the model's layers cannot be divided to fit",
		},
	} {
		if plan, err := Choose(Input{Model: "big", Layout: llama70B(), Machines: tc.machines, Head: "s"}); err == nil || err.Error() != tc.want {
			t.Errorf("%s: %+v, %v\nwant %s", tc.name, plan, err, tc.want)
		}
	}
}

// TestNoPlanIsBetter compares Choose with all possible plans, for many small random clusters.
func TestNoPlanIsBetter(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	outcomes := map[string]int{}
	for range 5000 {
		in := randomInput(random)
		want, possible := math.Inf(1), 0 // seconds for a token, and machines
		for lenders := 1; lenders <= maxLenders && want > 1./readingSpeed; lenders++ {
			best := math.Inf(1)
			eachPlan(in, lenders, func(seconds float64) { best = min(best, seconds) })
			if best <= 1./readingSpeed || best*minSpeedup < want {
				want, possible = best, lenders+1
			}
		}
		plan, err := Choose(in)
		switch {
		case possible == 0:
			outcomes["impossible"]++
			if err == nil || errors.Is(err, ErrSlow) {
				t.Fatalf("%+v: %+v, although no plan is possible", in, plan)
			}
			continue
		case errors.Is(err, ErrSlow) != (want > 1./readingSpeed):
			t.Fatalf("%+v: %+v, %v; possible is a token in %v s", in, plan, err, want)
		}
		outcomes[map[bool]string{true: "fast", false: "slow"}[err == nil]]++
		if got := 1 / plan.Speed; math.Abs(got-want) > 1e-9 || len(plan.Parts)+1 != possible {
			t.Fatalf("%+v: %+v, a token in %v s; possible is %v s on %d machines", in, plan, got, want, possible)
		}
		if got, fits := secondsOf(in, plan); !fits || math.Abs(got-want) > 1e-9 {
			t.Fatalf("%+v: %+v takes %v s, not %v, and fits: %v", in, plan, got, want, fits)
		}
	}
	for _, outcome := range []string{"impossible", "slow", "fast"} {
		if outcomes[outcome] < 300 {
			t.Errorf("the random clusters are one-sided: %v", outcomes)
		}
	}
}

func randomInput(r *rand.Rand) Input {
	in := Input{Model: "m", Head: "a", Layout: cluster.Layout{Rest: cluster.Layer{Weights: r.Int64N(gb), Read: r.Int64N(gb)}, Width: 1 + r.IntN(8192)}}
	for range 1 + r.IntN(5) {
		w := 1 + r.Int64N(2*gb)
		in.Layout.Layers = append(in.Layout.Layers, cluster.Layer{Weights: w, Read: w / (1 + r.Int64N(10)), PerToken: r.Int64N(1e5)})
	}
	for i := range 2 + r.IntN(3) {
		m := Machine{ID: cluster.NodeID('a' + rune(i)), Free: r.Int64N(5 * gb), Lendable: max(0, r.Int64N(5*gb)-gb), Speed: float64(r.Int64N(3)) * 4 * gb}
		if r.IntN(2) == 0 {
			m.Link = Link{RoundTrip: time.Duration(r.Int64N(int64(150 * time.Millisecond))), Bandwidth: 1e6 + float64(r.IntN(1e8))}
		}
		in.Machines = append(in.Machines, m)
	}
	return in
}

// eachPlan calls try with the seconds for a token of every possible plan.
func eachPlan(in Input, lenders int, try func(seconds float64)) {
	var extend func(p Plan, left, more int)
	extend = func(p Plan, left, more int) {
		if more == 0 {
			if seconds, fits := secondsOf(in, p); fits && left == 0 {
				try(seconds)
			}
			return
		}
		for _, m := range in.Machines {
			if m.Lendable == 0 || m.ID == in.Head || slices.ContainsFunc(p.Parts, func(q Part) bool { return q.Lender == m.ID }) {
				continue
			}
			for n := 1; n <= left; n++ {
				q := p
				q.Parts = append(slices.Clone(p.Parts), Part{Lender: m.ID, Layers: n})
				extend(q, left-n, more-1)
			}
		}
	}
	for n := range len(in.Layout.Layers) + 1 {
		extend(Plan{HeadLayers: n}, len(in.Layout.Layers)-n, lenders)
	}
}

// secondsOf returns how long a token takes with a plan, and whether every machine has enough memory for it.
func secondsOf(in Input, p Plan) (seconds float64, fits bool) {
	machine := func(id cluster.NodeID) Machine {
		return in.Machines[slices.IndexFunc(in.Machines, func(m Machine) bool { return m.ID == id })]
	}
	speed := func(m Machine) float64 {
		if m.Speed == 0 {
			return usualSpeed
		}
		return m.Speed
	}
	sum := func(layers []cluster.Layer) (memory, read int64) {
		for _, l := range layers {
			memory += l.Weights + 4096*l.PerToken
			read += l.Read
		}
		return memory, read
	}
	buffers := int64(programSize + 20480*in.Layout.Width)
	head, rest := machine(in.Head), in.Layout.Layers[p.HeadLayers:]
	memory, read := sum(append(slices.Clone(in.Layout.Layers[:p.HeadLayers]), in.Layout.Rest))
	fits = memory+buffers+int64(2048*in.Layout.Vocabulary) <= head.Free
	seconds = float64(read) / speed(head)
	for _, part := range p.Parts {
		m := machine(part.Lender)
		memory, read := sum(rest[:part.Layers])
		rest = rest[part.Layers:]
		fits = fits && memory+buffers <= m.Lendable
		link := m.Link
		if link == (Link{}) {
			link = Link{RoundTrip: usualRoundTrip, Bandwidth: usualBandwidth}
		}
		seconds += float64(read)/speed(m) + link.RoundTrip.Seconds() + float64(12*in.Layout.Width+4096)/link.Bandwidth
	}
	return seconds, fits
}
