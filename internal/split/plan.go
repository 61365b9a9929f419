package split

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// DefaultContext is how many tokens of context a model has if nobody says otherwise, as in an Ollama without a GPU.
const DefaultContext = 4096

const (
	// readable is how many tokens a second users read: 240 words a minute, with 4 tokens for 3 words.
	readable   = 5
	maxLenders = cluster.MaxLenders
	// worthMore is how many times as fast a slow plan must become with another machine.
	worthMore = 1.2
	// maxCandidates bounds the search. Of more lenders, those with the most memory are considered.
	maxCandidates = 8

	batch       = 512      // tokens of a prompt that an Ollama computes at once, with a context of up to 4096 tokens
	programSize = 64 << 20 // bytes that a program needs without any model
)

// Assumed for machines and networks that nobody has measured: an ordinary desktop, and a wired network.
const (
	usualSpeed     = 10e9
	usualGPUSpeed  = 100e9 // a small GPU
	usualRoundTrip = time.Millisecond
	usualBandwidth = 100e6
)

// ErrSlow says that a plan is slower than users read. The plan is complete: use it if the alternative is no response.
var ErrSlow = fmt.Errorf("slower than reading speed (%d tokens/s)", readable)

// Input is what Choose decides on.
type Input struct {
	Model    string // its name, for users
	Layout   cluster.Layout
	Context  int            // tokens; 0 means DefaultContext
	Head     cluster.NodeID // the machine that has the model's files
	Machines []Machine
	// Unreadable is why the llama-server of a split cannot load the model; nil if it can, or if nobody knows.
	Unreadable error
}

// Machine is a machine that may be the head node or a lender.
type Machine struct {
	ID   cluster.NodeID
	Name string
	Free int64 // bytes that it can use as the head node
	Lent int64 // bytes that it can lend now
	// Speed is how many bytes of weights its engine reads in a second while it generates a response; 0 when unknown. This limits the
	// speed of every response.
	Speed float64
	// GPUs is the bytes of the GPUs that its usual engine has, and OnGPUs the bytes of layers that fit on its GPUs now.
	GPUs, OnGPUs int64
	GPUSpeed     float64 // like Speed, for the layers on GPUs
	Link         Link    // to the head node
}

// Link is the connection between two machines. Zero means unknown.
type Link struct {
	RoundTrip time.Duration
	Bandwidth float64 // bytes a second
}

// Plan says which machine computes which layers of a model.
type Plan struct {
	// Whole says that the model is not spread: the head node's usual engine runs it. Such a plan has no layers.
	Whole      bool          `json:"Whole"`
	HeadLayers int           `json:"LeadLayers"` // the first ones; the head node also has Layout.Rest
	HeadSizes  []int64       `json:"-"`          // bytes of memory for each of them
	Parts      []Part        `json:"Parts"`
	Context    int           `json:"Context"` // tokens
	Speed      float64       `json:"Speed"`   // expected tokens a second, for one short chat
	Slow       bool          `json:"Slow"`    // too slow to be chosen unless a user insists
	Load       time.Duration `json:"Load"`    // to send the lenders their layers; they keep them for the next start
	Text       string        `json:"Text"`    // what to expect, for users
}

// Part is the memory of a lender, for the layers behind those of the Part before it.
type Part struct {
	Lender cluster.NodeID `json:"Lender"`
	Layers int            `json:"Layers"`
	Bytes  int64          `json:"Bytes"` // that the lender needs for it
	Sizes  []int64        `json:"-"`     // bytes of memory for each layer
}

// Choose spreads a model over as few machines as possible, at least two, and over the fastest ones of that number. It takes more
// machines only if fewer are slower than users read. The error says in numbers why no plan is possible. With an ErrSlow there is a
// plan.
//
// A model that fits on the GPUs of the head node stays whole. So does one that a split cannot load; then the error is Input.Unreadable.
//
// For each token, the machines compute one after the other. So a token takes the sum of their times, and a round trip from the head
// node to each lender. A machine needs the time in which it reads the weights of its layers from its memory.
func Choose(in Input) (Plan, error) {
	s := newSearch(in)
	switch {
	case s.head == nil:
	case len(s.Layout.Layers) > 0 && s.headOverhead()+s.memory[len(s.memory)-1] <= s.head.GPUs:
		return s.alone("it fits on that node's GPUs"), nil
	case in.Unreadable != nil:
		return s.alone("the llama.cpp that runs split models cannot read its file"), in.Unreadable
	}
	var slow Plan
	for lenders := 1; lenders <= min(maxLenders, len(s.lenders)); lenders++ {
		if plan, ok := s.fastest(lenders); ok && plan.Speed >= readable {
			return plan, nil
		} else if ok && plan.Speed > worthMore*slow.Speed {
			slow = plan
		}
	}
	if slow.Speed > 0 {
		return slow, fmt.Errorf("%s would be %w: %s", in.Model, ErrSlow, slow.Text)
	}
	return Plan{}, s.refusal()
}

// search looks for the fastest plan with a given number of lenders.
type search struct {
	Input
	head    *Machine // nil if it is not available
	lenders []*Machine
	// memory[n] and read[n] are the sums of the first n layers: bytes of memory, and bytes that each token reads.
	memory, read []int64
	best         *stage
}

// stage is the last machine of an incomplete plan.
type stage struct {
	*Machine
	before *stage // nil for the head node
	// seconds[n] is the least time for a token in which the machines so far compute the first n layers. It is infinite if they
	// cannot hold them.
	seconds []float64
	begin   []int // begin[n] is the first of these n layers that this machine has
}

func newSearch(in Input) *search {
	in.Context = cmp.Or(in.Context, DefaultContext)
	s := &search{Input: in, memory: []int64{0}, read: []int64{0}}
	for i, l := range in.Layout.Layers {
		s.memory = append(s.memory, s.memory[i]+s.size(l))
		s.read = append(s.read, s.read[i]+l.Read)
	}
	for i := range in.Machines {
		switch m := &in.Machines[i]; {
		case m.ID == in.Head:
			s.head = m
		case m.Lent > 0:
			s.lenders = append(s.lenders, m)
		}
	}
	slices.SortStableFunc(s.lenders, func(a, b *Machine) int { return cmp.Compare(b.Lent, a.Lent) })
	s.lenders = s.lenders[:min(len(s.lenders), maxCandidates)]
	return s
}

// size returns the bytes of memory that a layer needs.
func (s *search) size(l cluster.Layer) int64 { return l.Weights + int64(s.Context)*l.PerToken }

// sizes returns the bytes of memory for each of some layers.
func (s *search) sizes(begin, end int) (sizes []int64) {
	for _, l := range s.Layout.Layers[begin:end] {
		sizes = append(sizes, s.size(l))
	}
	return sizes
}

// lenderOverhead returns the bytes that a lender needs besides its layers. The factor was measured.
func (s *search) lenderOverhead() int64 { return programSize + 10*batch*4*int64(s.Layout.Width) }

// headOverhead returns the bytes that a head node needs besides its layers.
func (s *search) headOverhead() int64 {
	return s.lenderOverhead() + s.size(s.Layout.Rest) + batch*4*int64(s.Layout.Vocabulary)
}

func (s *search) fastest(lenders int) (Plan, bool) {
	s.best = nil
	if s.head != nil {
		s.extend(s.first(), lenders)
	}
	if s.best == nil {
		return Plan{}, false
	}
	return s.plan(s.best), true
}

// extend tries all lenders for the next parts.
func (s *search) extend(last *stage, more int) {
	all := len(s.Layout.Layers)
	if more == 0 {
		if t := last.seconds[all]; !math.IsInf(t, 1) && (s.best == nil || t < s.best.seconds[all]) {
			s.best = last
		}
		return
	}
	for _, m := range s.lenders {
		if !last.has(m) {
			s.extend(s.add(last, m), more-1)
		}
	}
}

func (last *stage) has(m *Machine) bool {
	return last != nil && (last.Machine == m || last.before.has(m))
}

// first gives the head node the first layers, as many as it can hold, or fewer.
func (s *search) first() *stage {
	head := &stage{Machine: s.head, seconds: make([]float64, len(s.memory))}
	for n := range head.seconds {
		head.seconds[n] = math.Inf(1)
		if s.headOverhead()+s.memory[n] <= s.head.Free {
			head.seconds[n] = s.head.seconds(s.Layout.Rest.Read, 0) + s.head.seconds(s.read[n], s.memory[n])
		}
	}
	return head
}

// add gives a lender the layers behind those of the other machines, at least one.
func (s *search) add(before *stage, m *Machine) *stage {
	next := &stage{Machine: m, before: before, seconds: make([]float64, len(s.memory)), begin: make([]int, len(s.memory))}
	exchange := s.exchange(m)
	for end := range next.seconds {
		next.seconds[end] = math.Inf(1)
		for begin := end - 1; begin >= 0 && s.lenderOverhead()+s.memory[end]-s.memory[begin] <= m.Lent; begin-- {
			if t := before.seconds[begin] +
				m.seconds(s.read[end]-s.read[begin], s.memory[end]-s.memory[begin]) + exchange; t < next.seconds[end] {
				next.seconds[end], next.begin[end] = t, begin
			}
		}
	}
	return next
}

// seconds returns how long a machine computes if it reads so many bytes of weights. They are in layers that need so much memory, and
// fill its GPUs first. Weights outside the layers stay on the CPU.
func (m *Machine) seconds(read, layers int64) float64 {
	speed := cmp.Or(m.Speed, usualSpeed)
	if layers == 0 || m.OnGPUs <= 0 {
		return float64(read) / speed
	}
	onGPUs := min(1, float64(m.OnGPUs)/float64(layers))
	return float64(read) * (onGPUs/max(speed, cmp.Or(m.GPUSpeed, usualGPUSpeed)) + (1-onGPUs)/speed)
}

// exchange returns the seconds that the network needs for each token between the head node and a lender. The head node sends the
// state behind the last layer twice, with some small tables, and gets the new state.
func (s *search) exchange(lender *Machine) float64 {
	return cmp.Or(lender.Link.RoundTrip, usualRoundTrip).Seconds() + float64(3*4*s.Layout.Width+4096)/lender.bandwidth()
}

func (m *Machine) bandwidth() float64 { return cmp.Or(m.Link.Bandwidth, usualBandwidth) }

// plan returns the plan that ends with a stage.
func (s *search) plan(last *stage) Plan {
	end := len(s.Layout.Layers)
	p := Plan{Context: s.Context, Speed: 1 / last.seconds[end]}
	var names []string
	var slowest float64 // exchange
	var limit string
	for ; last.before != nil; last = last.before {
		begin := last.begin[end]
		bytes := s.lenderOverhead() + s.memory[end] - s.memory[begin]
		p.Parts = append(p.Parts, Part{Lender: last.ID, Layers: end - begin, Bytes: bytes, Sizes: s.sizes(begin, end)})
		for _, l := range s.Layout.Layers[begin:end] {
			p.Load += time.Duration(float64(l.Weights) / last.bandwidth() * float64(time.Second))
		}
		names = append(names, last.Name)
		if t := s.exchange(last.Machine); t > slowest {
			slowest, limit = t, last.Name
		}
		end = begin
	}
	p.HeadLayers, p.HeadSizes = end, s.sizes(0, end)
	slices.Reverse(p.Parts)
	names = append(names, last.Name)
	slices.Reverse(names)
	p.Text = fmt.Sprintf("about %s tokens/s across %s", formatSpeed(p.Speed), join(names))
	if slowest*p.Speed > 1./3 {
		p.Text += fmt.Sprintf("; the network link to %s is the bottleneck", limit)
	}
	if p.Load >= 90*time.Second {
		p.Text += fmt.Sprintf("; the first start takes about %.0f minutes", p.Load.Minutes())
	}
	return p
}

// refusal says in numbers why no plan is possible.
func (s *search) refusal() error {
	if s.head == nil {
		return fmt.Errorf("the head node, which has the files of %s, is not available", s.Model)
	}
	has, names := s.head.Free, []string{fmt.Sprintf("%s has %s free", s.head.Name, cluster.FormatSize(s.head.Free))}
	for _, m := range s.lenders[:min(len(s.lenders), maxLenders)] {
		has += m.Lent
		names = append(names, fmt.Sprintf("%s lends %s", m.Name, cluster.FormatSize(m.Lent)))
	}
	needs := s.headOverhead() + s.memory[len(s.memory)-1] + int64(max(1, len(names)-1))*s.lenderOverhead()
	text := fmt.Sprintf("%s needs %s of memory with a context window of %d tokens", s.Model, cluster.FormatSize(needs), s.Context)
	if len(s.lenders) > maxLenders {
		text += fmt.Sprintf(", from at most %d nodes", 1+maxLenders)
	}
	switch {
	case len(names) == 1:
		return fmt.Errorf("%s; %s, and no other node is lending memory right now (see engine.lend)", text, names[0])
	case has >= needs:
		return fmt.Errorf("%s; %s: that is enough in total, but the model's layers cannot be divided to fit", text, join(names))
	}
	return fmt.Errorf("%s; %s: that is %s too little", text, join(names), cluster.FormatSize(needs-has))
}

func formatSpeed(tokens float64) string {
	if tokens < readable {
		return fmt.Sprintf("%.1f", tokens)
	}
	return fmt.Sprintf("%.0f", tokens)
}

// join returns "a and b" or "a, b and c".
func join(names []string) string {
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
