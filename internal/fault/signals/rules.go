package signals

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// sample is everything that is known at one moment.
type sample struct {
	now     time.Time
	step    time.Duration // since the last sample
	engine  Engine
	machine cluster.Machine
	memory  memory
	heat    heat
	disk    *string // an error since the last sample; nil: none
}

const (
	// maxStep is the maximum time that one sample counts for, because a paused process has seen nothing in the meantime.
	maxStep = 5 * time.Second
	// textEvery is the minimum time between two changes of a symptom's text.
	textEvery = 5 * time.Minute

	littleDisk = 1 << 30 // bytes free
	manyPages  = 256     // a second: 1 MB
)

// rules turn samples into symptoms.
type rules struct {
	models     *models
	conditions map[subject]*condition
	evidence   map[cluster.FaultClass]time.Time // the last for each class
	step       time.Duration
	now        time.Time

	crashes      int64 // of the engine, that were judged
	wasReady     bool  // the engine has been ready
	checkedDisks bool  // the disks have been checked before
}

// subject is what a symptom is about.
type subject struct {
	class cluster.FaultClass
	model string
}

// condition accumulates the evidence for one symptom. Evidence raises the level, and its absence lowers it. The symptom begins at 1 and
// ends at 0, so a flapping state does not make the symptom flap.
type condition struct {
	level  float64
	told   bool
	since  time.Time // the first evidence
	why    cluster.Reason
	textAt time.Time
	judged time.Time
}

func newRules(m *models) *rules {
	return &rules{models: m, conditions: map[subject]*condition{}, evidence: map[cluster.FaultClass]time.Time{}}
}

// judge takes a sample and returns the present symptoms.
func (r *rules) judge(s sample) []cluster.Symptom {
	r.now, r.step = s.now, min(max(s.step, 0), maxStep)
	r.judgeMemory(s.memory)
	r.judgeDisk(s)
	r.note(cluster.Overheating, "", cluster.Because(s.heat.text), 3*time.Minute, 3*time.Minute)
	r.note(cluster.GPULost, "", lostGPU(&s.machine), 45*time.Second, lookEvery) // the machine is read twice a minute
	r.judgeEngine(s.engine)
	r.models.judge(s, r.note)
	return r.symptoms()
}

func (r *rules) judgeMemory(m memory) {
	text, begins := "", time.Minute
	switch {
	case m.killed:
		text, begins = "the operating system killed a process because it ran out of memory", 0
	case m.in >= manyPages && m.out >= manyPages && (m.stalled > 0.1 || math.IsNaN(m.stalled)):
		text = "the machine is swapping constantly: its programs need more RAM than it has"
	}
	r.note(cluster.OutOfMemory, "", cluster.Because(text), begins, 5*time.Minute)
}

func (r *rules) judgeDisk(s sample) {
	little := int64(littleDisk)
	if r.has(cluster.DiskFull) {
		little *= 2
	}
	text := ""
	if free := s.machine.DiskFree; free > 0 && free < little {
		text = "less than 1 GB is free on the disk with OllamaMax's data directory"
	} else if free := s.machine.ModelsDiskFree; free > 0 && free < little {
		text = "less than 1 GB is free on the disk with the engine's models"
	}
	begins := 2 * time.Minute
	if !r.checkedDisks { // it was full before this process started, and still is
		begins = 0
	}
	r.checkedDisks = true
	r.note(cluster.DiskFull, "", cluster.Because(text), begins, time.Minute)
	text = ""
	if s.disk != nil {
		text = *s.disk
	}
	r.note(cluster.DiskFailing, "", cluster.Because(text), 0, 15*time.Minute)
}

func (r *rules) judgeEngine(e Engine) {
	ready := e.Condition == cluster.EngineReady
	text, begins, ends := "", 10*time.Second, 5*time.Second // a user who restarts the engine needs some seconds
	switch {
	case e.Crashes > r.crashes ||
		(e.Crashes > 0 && !ready && e.Condition != cluster.EngineSilent && r.has(cluster.EngineCrashed)): // a silent engine still runs
		text, begins = "the engine exited unexpectedly: "+shorten(e.Ended, 160), 0
	case r.wasReady && e.Cause == cluster.CauseRefused:
		text = "the engine has exited: nothing is listening on its address"
	case e.Crashes > 0:
		ends = time.Minute // it may crash again
	}
	r.crashes, r.wasReady = e.Crashes, r.wasReady || ready
	r.note(cluster.EngineCrashed, "", cluster.Because(text), begins, ends)

	// A silent engine has sent nothing at all for some seconds, neither a token nor its version.
	text, begins = "", time.Minute
	if e.Condition == cluster.EngineSilent {
		text = "the engine accepts connections but does not respond"
		if e.Cause == cluster.CauseHangs { // only the runner hangs
			text = e.Why
		}
	}
	if e.Busy {
		begins = 3 * time.Minute
	}
	r.note(cluster.EngineFrozen, "", cluster.Because(text), begins, 5*time.Second)

	// The engine has already watched this for long enough. The symptom ends as soon as it is not noted.
	if e.StuckUntilUnloading != "" {
		evidence := cluster.Because("requests have waited in the engine for a minute while all its models were idle")
		r.note(cluster.EngineStuck, e.StuckUntilUnloading, evidence, 0, 0)
	}
}

// has reports whether there is a symptom of that class for the node as a whole, rather than for a model.
func (r *rules) has(class cluster.FaultClass) bool {
	c := r.conditions[subject{class, ""}]
	return c != nil && c.told
}

// note takes this sample's evidence for a symptom, if there is any. The symptom starts once there has been evidence for the time begins,
// and is over once there has been none for the time ends.
func (r *rules) note(class cluster.FaultClass, model string, evidence cluster.Reason, begins, ends time.Duration) {
	about := subject{class, model}
	c := r.conditions[about]
	if c == nil {
		if evidence.Cause == "" {
			return
		}
		c = &condition{since: r.now}
		r.conditions[about] = c
	}
	c.judged = r.now
	if evidence.Cause == "" {
		c.level -= share(r.step, ends)
	} else {
		c.level = min(1, c.level+share(r.step, begins))
		r.evidence[class] = r.now
		if r.now.Sub(c.textAt) >= textEvery || evidence.Cause != c.why.Cause {
			c.why, c.textAt = evidence, r.now
		}
	}
	c.told = c.told || c.level >= 1
	if c.level <= 0 {
		delete(r.conditions, about)
	}
}

func share(part, whole time.Duration) float64 {
	if whole <= 0 {
		return 1
	}
	return float64(part) / float64(whole)
}

func (r *rules) symptoms() (all []cluster.Symptom) {
	for about, c := range r.conditions {
		if c.judged != r.now { // its model was forgotten
			delete(r.conditions, about)
		} else if c.told {
			all = append(all, cluster.Symptom{
				Class: about.class, Model: about.model, Since: c.since.UTC().Truncate(time.Second), Cause: c.why.Cause, Text: c.why.Text,
			})
		}
	}
	slices.SortFunc(all, func(a, b cluster.Symptom) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Model, b.Model))
	})
	return all
}

// shorten returns at most max bytes of the first line of a text.
func shorten(text string, max int) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	if line = strings.ToValidUTF8(strings.TrimSpace(line), ""); len(line) > max {
		return strings.ToValidUTF8(line[:max], "") + "…"
	}
	return line
}
