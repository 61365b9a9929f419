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
// and 2 bytes for a value. A reader looks only for the names that it knows, so a release can add entries.
//
// The value of a model has 1 byte for the number of requests, and 1 byte for the limit and trialDueBit. Larger numbers, the number of
// trials, and the requests at an engine other than the main one have entries of their own.
//
// The limit is the number of requests that the engine is proven to serve at once. A trial is a request beyond it; see slots.go.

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
	for _, engine := range engines {
		// Other gateways' hedges and takeovers bypass Admit, so the scheduler is not told when they end.
		if engine.foreign > 0 && s.deps.Busy != nil {
			engine.setForeign(min(engine.foreign, s.deps.Busy(engine.id.Name)-len(engine.running)), now)
		}
		if jobs := engine.pausable(nil); jobs > 0 {
			report = appendEntry(report, engine.id.Name, pausableSuffix, jobs)
		}
		for _, stats := range engine.models {
			if stats.isLoaded(now) {
				loaded = append(loaded, stats)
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
	for _, stats := range loaded {
		report = stats.engine.appendModel(report, stats, now)
	}

	report = report[:min(len(report), entrySize*maxEntries)]
	return string(s.conversations.appendNotes(report, now))
}

// appendModel appends the entries of one loaded model.
func (engine *engineState) appendModel(report []byte, stats *modelStats, now time.Time) []byte {
	requestCap := max(stats.requestCap(now), 1)
	busy := stats.busy + engine.foreign
	limit := min(stats.limit, requestCap)
	trialDue := engine.mayTrial(stats, now) && limit < requestCap

	value := min(busy, smallBusy)<<8 | min(limit, smallLimit)
	if trialDue {
		value |= trialDueBit
	}
	report = appendEntry(report, engine.id.Name, stats.name, value)

	if busy > smallBusy {
		report = appendEntry(report, engine.id.Name, stats.name+busySuffix, busy)
	}
	if limit > smallLimit {
		report = appendEntry(report, engine.id.Name, stats.name+limitSuffix, limit)
	}
	if trialDue && stats.extra > 0 {
		report = appendEntry(report, engine.id.Name, stats.name+extraSuffix, min(stats.extra, requestCap-limit))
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

// findEntry returns the value that a report has for a name of an engine.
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

// applyReport records another node's report for this engine. A report shows the loads and evictions that other gateways have caused
// sooner than the View does.
func (engine *engineState) applyReport(report string, now time.Time) {
	jobs, _ := findEntry(report, engine.id.Name, pausableSuffix)
	engine.foreignPausable = max(jobs-engine.pausable(nil), 0)

	for _, stats := range engine.models {
		engine.applyModelEntry(report, stats, now)
		reportedFull := stats.reported && stats.busy+stats.others >= stats.limit
		stats.full = stats.full && reportedFull
	}
}

// applyModelEntry records what a report says about one model. A model is in the report only while it is loaded.
func (engine *engineState) applyModelEntry(report string, stats *modelStats, now time.Time) {
	value, found := findDigest(report, stats.digest)

	// The View lists a model whose eviction is decided until its last response has ended.
	staysEvicted := !found && stats.loaded != nil && !stats.isLoaded(now)
	if found != stats.reported || staysEvicted {
		stats.assumedLoaded = found
		if stats.loadingSince.IsZero() {
			stats.assumedUntil = now.Add(viewLag)
		}
	}
	stats.reported = found
	if !found {
		return
	}

	stats.noteLoaded()
	additional := func(suffix string) int {
		value, _ := findEntry(report, engine.id.Name, stats.name+suffix)
		return value
	}

	// If a number fills its bits, the real one may be in an entry of its own.
	busy := value >> 8
	if busy == smallBusy {
		busy = max(busy, additional(busySuffix))
	}
	limit := value & smallLimit
	if limit == smallLimit {
		limit = max(limit, additional(limitSuffix))
	}
	stats.setReportedSlots(busy, limit)

	stats.reportAllowsTrial = value&trialDueBit != 0
	if stats.reportAllowsTrial {
		stats.extra = additional(extraSuffix)
	}
}

// setReportedSlots records a node's own report about a model: the number of requests at its engine, and the number that the engine
// serves at once.
func (stats *modelStats) setReportedSlots(busy, limit int) {
	if stats.source == assumed {
		stats.source = byGauges
	}
	stats.reported = true
	stats.limit = max(limit, 1)
	stats.others = max(0, busy-stats.busy)
	stats.extra = 0
	stats.reportAllowsTrial = false
}

// nameDigest returns the 4 bytes that identify an entry of an engine. A main engine has an empty name, so its digests are those of
// the entry's name alone.
func nameDigest(engine, name string) string {
	if engine != "" {
		name = engine + "\n" + name
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(name))
	return string(h.Sum(nil))
}
