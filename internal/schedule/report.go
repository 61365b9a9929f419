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

// Each heartbeat carries a node's report on the slots of its engines. The report is a list of entries: 4 bytes for the digest of a name,
// and 2 bytes for a value. A reader looks only for the names that it knows, so older versions skip the newer entries.
//
// The value of a model has 1 byte for the number of requests, and 1 byte for the limit and trialDueBit. Older versions know only this
// entry. Larger numbers, the number of trials, and the requests at an engine other than the main one have entries of their own.

const (
	entrySize   = 6
	maxEntries  = 27     // as many as fit into a heartbeat
	trialDueBit = 1 << 7 // the engine may get a trial
	// smallLimit and smallBusy are the largest numbers that fit into the value of a model.
	smallLimit = trialDueBit - 1
	smallBusy  = math.MaxUint8

	// These suffixes name the additional entries of a model. They cannot be part of a model's name, which has no line break.
	busySuffix  = "\nbusy"
	limitSuffix = "\nlimit"
	extraSuffix = "\nextra"
)

// Slots returns this node's report for the other nodes. If there is no room for all loaded models, the busiest ones are in it.
func (s *Scheduler) Slots() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.deps.View()
	now := time.Now()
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
		return cmp.Or(
			cmp.Compare(b.busy, a.busy),
			cmp.Compare(a.engine.id.Name, b.engine.id.Name),
			cmp.Compare(a.name, b.name),
		)
	})
	for _, p := range loaded {
		report = p.engine.appendModel(report, p, now)
	}
	report = report[:min(len(report), entrySize*maxEntries)]
	return string(s.conversations.appendNotes(report, now))
}

// appendModel appends the entries of one loaded model.
func (n *engineState) appendModel(report []byte, p *modelStats, now time.Time) []byte {
	accepts := max(p.accepts(now), 1)
	busy := p.busy + n.foreign
	limit := min(p.limit, accepts)
	trialDue := n.mayTrial(p, now) && limit < accepts
	value := min(busy, smallBusy)<<8 | min(limit, smallLimit)
	if trialDue {
		value |= trialDueBit
	}
	report = appendEntry(report, n.id.Name, p.name, value)
	if busy > smallBusy {
		report = appendEntry(report, n.id.Name, p.name+busySuffix, busy)
	}
	if limit > smallLimit {
		report = appendEntry(report, n.id.Name, p.name+limitSuffix, limit)
	}
	if trialDue && p.extra > 0 {
		report = appendEntry(report, n.id.Name, p.name+extraSuffix, min(p.extra, accepts-limit))
	}
	return report
}

func appendEntry(report []byte, engine, name string, value int) []byte {
	report = append(report, nameDigest(engine, name)...)
	return binary.BigEndian.AppendUint16(report, uint16(min(value, math.MaxUint16)))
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

// reportSlots records another node's report for this engine. A report shows the loads and evictions that other gateways have caused
// sooner than the View does.
func (n *engineState) reportSlots(report string, now time.Time) {
	jobs, _ := findEntry(report, n.id.Name, pausableSuffix)
	n.foreignPausable = max(jobs-n.pausable(nil), 0)
	for _, p := range n.models {
		n.reportModel(report, p, now)
		reportedFull := p.reported && p.busy+p.others >= p.limit
		p.full = p.full && reportedFull
	}
}

// reportModel records what a report says about one model. A model is in the report only while it is loaded.
func (n *engineState) reportModel(report string, p *modelStats, now time.Time) {
	value, found := findDigest(report, p.digest)
	loadedOrEvicted := found != p.reported
	if loadedOrEvicted && p.loadingSince.IsZero() {
		p.assumedLoaded = found
		p.assumedUntil = now.Add(viewLag)
	}
	p.reported = found
	if !found {
		return
	}
	p.noteLoaded()
	additional := func(suffix string) int {
		value, _ := findEntry(report, n.id.Name, p.name+suffix)
		return value
	}
	busy := value >> 8
	if busy == smallBusy {
		busy = max(busy, additional(busySuffix))
	}
	limit := value & smallLimit
	if limit == smallLimit {
		limit = max(limit, additional(limitSuffix))
	}
	p.setReportedSlots(busy, limit)
	p.reportAllowsTrial = value&trialDueBit != 0
	if p.reportAllowsTrial {
		p.extra = additional(extraSuffix)
	}
}

// setReportedSlots records a node's own report about a model: the number of requests at its engine, and the number that the engine
// serves at once.
func (p *modelStats) setReportedSlots(busy, limit int) {
	p.reported = true
	p.limit = max(limit, 1)
	p.others = max(0, busy-p.busy)
	p.extra = 0
	p.reportAllowsTrial = false
}

// nameDigest returns the 4 bytes that identify an entry of an engine. A main engine has an empty name, so its digests are those of
// the entry's name alone, as in older versions.
func nameDigest(engine, name string) string {
	if engine != "" {
		name = engine + "\n" + name
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never fails
	return string(h.Sum(nil))
}
