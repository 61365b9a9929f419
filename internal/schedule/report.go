package schedule

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Each heartbeat has a node's report on the slots of its engines. The report is a list of entries: 4 bytes for the digest of a name, and 2
// for a value. A reader looks for the names that it knows, so older versions skip the newer entries.
//
// The value of a model has 1 byte for the number of requests, and 1 for the limit with trialDueBit. Older versions know only this entry.
// Larger numbers, the number of trials, and the requests at an engine other than the main one have entries of their own.

const (
	entrySize   = 6
	maxEntries  = 27     // fit into a heartbeat
	trialDueBit = 1 << 7 // the node wants a trial
	smallLimit  = trialDueBit - 1
	smallBusy   = math.MaxUint8

	// These follow a model's name. No name has a line break.
	busySuffix, limitSuffix, extraSuffix = "\nbusy", "\nlimit", "\nextra"
)

// Slots returns this node's report for the other nodes. If there is no room for all loaded models, the busiest ones are in it.
func (s *Scheduler) Slots() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, now := s.deps.View(), time.Now()
	var report []byte
	engines := []*engineState{s.engineState(cluster.EngineID{Node: v.Self})}
	if self := v.SelfNode(); self != nil {
		for _, other := range self.OtherEngines {
			name := other.Engine.Name
			engines = append(engines, s.engineState(cluster.EngineID{Node: v.Self, Name: name}))
			if s.deps.Busy != nil && s.deps.Busy(name) > 0 {
				report = appendEntry(report, name, busySuffix, s.deps.Busy(name))
			}
		}
	}
	var loaded []*modelStats
	for _, n := range engines {
		// Other gateways' hedges and takeovers bypass Admit, so the scheduler is not told when they end.
		if n.foreign > 0 && s.deps.Busy != nil {
			n.setForeign(min(n.foreign, s.deps.Busy(n.id.Name)-len(n.running)), now)
		}
		if jobs := n.pausable(nil); jobs > 0 {
			report = appendEntry(report, n.id.Name, pausableSuffix, jobs)
		}
		for _, p := range n.models {
			if p.isLoaded(now) {
				loaded = append(loaded, p)
			}
		}
	}
	slices.SortFunc(loaded, func(a, b *modelStats) int {
		return cmp.Or(cmp.Compare(b.busy, a.busy), cmp.Compare(a.engine.id.Name, b.engine.id.Name), cmp.Compare(a.name, b.name))
	})
	for _, p := range loaded {
		report = p.engine.appendModel(report, p, now)
	}
	return string(s.conversations.appendNotes(report[:min(len(report), entrySize*maxEntries)], now))
}

func (n *engineState) appendModel(report []byte, p *modelStats, now time.Time) []byte {
	accepts := max(p.accepts(now), 1)
	busy, limit := p.busy+n.foreign, min(p.limit, accepts)
	trials := n.mayTrial(p, now) && limit < accepts
	value := min(busy, smallBusy)<<8 | min(limit, smallLimit)
	if trials {
		value |= trialDueBit
	}
	report = appendEntry(report, n.id.Name, p.name, value)
	if busy > smallBusy {
		report = appendEntry(report, n.id.Name, p.name+busySuffix, busy)
	}
	if limit > smallLimit {
		report = appendEntry(report, n.id.Name, p.name+limitSuffix, limit)
	}
	if trials && p.extra > 0 {
		report = appendEntry(report, n.id.Name, p.name+extraSuffix, min(p.extra, accepts-limit))
	}
	return report
}

func appendEntry(report []byte, engine, name string, value int) []byte {
	return binary.BigEndian.AppendUint16(append(report, nameDigest(engine, name)...), uint16(min(value, math.MaxUint16)))
}

// OthersBusy returns the number of requests at each of a node's other engines, from its Slots. Idle engines are left out.
func (s *Scheduler) OthersBusy(id cluster.NodeID, report string) (busy map[string]int) {
	n := s.deps.View().Node(id)
	if n == nil || len(n.OtherEngines) == 0 {
		return nil
	}
	busy = map[string]int{}
	for _, other := range n.OtherEngines {
		if requests, found := findEntry(report, other.Engine.Name, busySuffix); found {
			busy[other.Engine.Name] = requests
		}
	}
	return busy
}

func findEntry(report, engine, name string) (value int, found bool) {
	if report == "" {
		return 0, false
	}
	return findDigest(report, nameDigest(engine, name))
}

func findDigest(report, digest string) (value int, found bool) {
	for ; len(report) >= entrySize; report = report[entrySize:] {
		if report[:len(digest)] == digest {
			return int(report[4])<<8 | int(report[5]), true
		}
	}
	return 0, false
}

// reportSlots takes another node's Slots. They show other gateways' loads and evictions before the View does.
func (n *engineState) reportSlots(report string, now time.Time) {
	jobs, _ := findEntry(report, n.id.Name, pausableSuffix)
	n.foreignPausable = max(jobs-n.pausable(nil), 0)
	for _, p := range n.models {
		n.reportModel(report, p, now)
		p.full = p.full && p.reported && p.busy+p.others >= p.limit
	}
}

func (n *engineState) reportModel(report string, p *modelStats, now time.Time) {
	value, found := findDigest(report, p.digest)
	if found != p.reported && p.loadingSince.IsZero() {
		p.assumedLoaded, p.assumedUntil = found, now.Add(viewLag)
	}
	if p.reported = found; !found {
		return
	}
	p.noteLoaded()
	more := func(suffix string) int {
		value, _ := findEntry(report, n.id.Name, p.name+suffix)
		return value
	}
	busy, limit := value>>8, value&smallLimit
	if busy == smallBusy {
		busy = max(busy, more(busySuffix))
	}
	if limit == smallLimit {
		limit = max(limit, more(limitSuffix))
	}
	p.setReportedSlots(busy, limit)
	if p.trialDue = value&trialDueBit != 0; p.trialDue {
		p.extra = more(extraSuffix)
	}
}

// setReportedSlots takes a node's own report about a model: the requests at its engine, and the number that the engine
// serves at a time.
func (p *modelStats) setReportedSlots(busy, limit int) {
	p.reported, p.limit, p.others = true, max(limit, 1), max(0, busy-p.busy)
	p.extra, p.trialDue = 0, false
}

// nameDigest stands for a name in an engine. For a main engine, it is the digest of the name alone, as in older versions.
func nameDigest(engine, name string) string {
	if engine != "" {
		name = engine + "\n" + name
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never fails
	return string(h.Sum(nil))
}
