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
	now       time.Time
	step      time.Duration // since the last sample
	engine    Engine
	machine   cluster.Machine
	memory    memory
	heat      heat
	diskError *string // a disk's error since the last sample, or nil
}

const (
	// maxStep is the maximum time that one sample counts for, because a paused process has seen nothing in the meantime.
	maxStep = 5 * time.Second
	// textEvery is the minimum time between two changes of a symptom's text.
	textEvery = 5 * time.Minute

	// maxDetail is how many bytes of an error a symptom's text quotes.
	maxDetail = 160

	littleDisk = 1 << 30 // a disk with fewer free bytes is full
	manyPages  = 256     // pages per second (1 MB) that count as heavy swapping
)

// rules turn samples into symptoms.
type rules struct {
	models     *models
	conditions map[subject]*condition
	evidence   map[cluster.FaultClass]time.Time // when there was last evidence for each class
	step       time.Duration                    // the time that the current sample counts for
	now        time.Time                        // the time of the current sample

	crashes      int64 // the engine's number of crashes at the last sample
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
	level   float64
	active  bool      // the symptom has begun
	since   time.Time // time of the first evidence
	why     cluster.Reason
	textAt  time.Time // when why was last set
	seenAt  time.Time // time of the last evidence
	notedAt time.Time // when note was last called for it
}

func newRules(m *models) *rules {
	return &rules{models: m, conditions: map[subject]*condition{}, evidence: map[cluster.FaultClass]time.Time{}}
}

// judge takes a sample and returns the present symptoms.
func (r *rules) judge(s sample) []cluster.Symptom {
	r.now = s.now
	r.step = min(max(s.step, 0), maxStep)

	r.judgeMemory(s.memory)
	r.judgeDisk(s)
	r.note(cluster.Overheating, "", cluster.Because(s.heat.text), 3*time.Minute, 3*time.Minute)

	// The GPUs are read twice a minute, so this symptom takes two readings.
	r.note(cluster.GPULost, "", lostGPU(&s.machine), 45*time.Second, pollEvery)

	r.judgeEngine(s.engine)
	r.models.judge(s, r.note)
	return r.symptoms()
}

func (r *rules) judgeMemory(m memory) {
	// Swapping is a symptom only if it stalls programs for over a tenth of the time, or if the system does not measure that.
	isSwapping := m.swapIn >= manyPages && m.swapOut >= manyPages
	mayStall := m.stalled > 0.1 || math.IsNaN(m.stalled)

	text := ""
	raiseAfter := time.Minute
	switch {
	case m.killed:
		text = "the operating system killed a process because it ran out of memory"
		raiseAfter = 0
	case isSwapping && mayStall:
		text = "the machine is swapping constantly: its programs need more RAM than it has"
	}
	r.note(cluster.OutOfMemory, "", cluster.Because(text), raiseAfter, 5*time.Minute)
}

func (r *rules) judgeDisk(s sample) {
	// A full disk stays so until twice the threshold is free. A figure of 0 means unknown.
	threshold := int64(littleDisk)
	if r.has(cluster.DiskFull) {
		threshold *= 2
	}
	isFull := func(free int64) bool { return free > 0 && free < threshold }
	amount := func(free int64) string {
		if free < littleDisk {
			return "less than 1 GB"
		}
		return "less than 2 GB"
	}

	text := ""
	if isFull(s.machine.DiskFree) {
		text = amount(s.machine.DiskFree) + " is free on the disk with OllamaMax's data directory"
	} else if isFull(s.machine.ModelsDiskFree) {
		text = amount(s.machine.ModelsDiskFree) + " is free on the disk with the engine's models"
	}

	// A disk that is full at the first sample was so before this process started, and is reported at once.
	raiseAfter := 2 * time.Minute
	if !r.checkedDisks {
		raiseAfter = 0
	}
	r.checkedDisks = true
	r.note(cluster.DiskFull, "", cluster.Because(text), raiseAfter, time.Minute)

	text = ""
	if s.diskError != nil {
		text = *s.diskError
	}
	r.note(cluster.DiskFailing, "", cluster.Because(text), 0, 15*time.Minute)
}

func (r *rules) judgeEngine(e Engine) {
	r.judgeCrash(e)
	r.judgeFreeze(e)
}

func (r *rules) judgeCrash(e Engine) {
	isReady := e.Condition == cluster.EngineReady
	isRunning := isReady || e.Condition == cluster.EngineSilent
	hasJustCrashed := e.Crashes > r.crashes
	isStillDown := e.Crashes > 0 && !isRunning && r.has(cluster.EngineCrashed)

	// Unless the crash is certain, the symptom waits for the seconds that a user needs to restart the engine.
	text := ""
	raiseAfter := 10 * time.Second
	clearAfter := 5 * time.Second
	switch {
	case hasJustCrashed || isStillDown:
		text = "the engine exited unexpectedly: " + shorten(e.Ended, maxDetail)
		raiseAfter = 0
	case r.wasReady && e.Cause == cluster.CauseRefused:
		text = "the engine has exited: nothing is listening on its address"
	case e.Crashes > 0:
		// An engine that has crashed may do so again.
		clearAfter = time.Minute
	}

	r.crashes = e.Crashes
	r.wasReady = r.wasReady || isReady
	r.note(cluster.EngineCrashed, "", cluster.Because(text), raiseAfter, clearAfter)
}

func (r *rules) judgeFreeze(e Engine) {
	// A silent engine has sent nothing at all for some seconds, neither a token nor its version.
	text := ""
	if e.Condition == cluster.EngineSilent {
		text = "the engine accepts connections but does not respond"
		onlyRunnerHangs := e.Cause == cluster.CauseHangs
		if onlyRunnerHangs {
			text = e.Why
		}
	}

	raiseAfter := time.Minute
	if e.Busy {
		raiseAfter = 3 * time.Minute
	}
	r.note(cluster.EngineFrozen, "", cluster.Because(text), raiseAfter, 5*time.Second)
}

// has reports whether there is a symptom of that class for the node as a whole, rather than for a model.
func (r *rules) has(class cluster.FaultClass) bool {
	c := r.conditions[subject{class, ""}]
	return c != nil && c.active
}

// note takes this sample's evidence for a symptom, if there is any. The symptom starts once there has been evidence for raiseAfter,
// and ends once there has been none for clearAfter.
func (r *rules) note(class cluster.FaultClass, model string, evidence cluster.Reason, raiseAfter, clearAfter time.Duration) {
	key := subject{class, model}
	c := r.conditions[key]
	if c == nil {
		if evidence.Cause == "" {
			return
		}
		c = &condition{since: r.now}
		r.conditions[key] = c
	}

	c.notedAt = r.now
	if evidence.Cause == "" {
		c.level -= share(r.step, clearAfter)
	} else {
		c.level = min(1, c.level+share(r.step, raiseAfter))
		c.seenAt = r.now
		r.evidence[class] = r.now
		if r.now.Sub(c.textAt) >= textEvery || evidence.Cause != c.why.Cause {
			c.why = evidence
			c.textAt = r.now
		}
	}

	c.active = c.active || c.level >= 1
	if c.level <= 0 {
		delete(r.conditions, key)
	}
}

func share(part, whole time.Duration) float64 {
	if whole <= 0 {
		return 1
	}
	return float64(part) / float64(whole)
}

// symptoms returns the symptoms that have begun, sorted. It drops the conditions that the current sample has not noted, such as those of
// a model that was forgotten.
func (r *rules) symptoms() (all []cluster.Symptom) {
	for key, c := range r.conditions {
		if c.notedAt != r.now {
			delete(r.conditions, key)
		} else if c.active {
			all = append(all, cluster.Symptom{
				Class: key.class,
				Model: key.model,
				Since: c.since.UTC().Truncate(time.Second),
				Cause: c.why.Cause,
				Text:  c.why.Text,
				Past:  key.class == cluster.PromptTruncated && r.now.Sub(c.seenAt) >= truncatedJustNow,
			})
		}
	}

	slices.SortFunc(all, func(a, b cluster.Symptom) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Model, b.Model))
	})
	return all
}

// shorten returns at most limit bytes of the first line of a text.
func shorten(text string, limit int) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	line = strings.ToValidUTF8(strings.TrimSpace(line), "")
	if len(line) > limit {
		return strings.ToValidUTF8(line[:limit], "") + "…"
	}
	return line
}
