package gpufit

import (
	"maps"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Account follows who has how much of the VRAM, so that it can tell what each load has taken. The zero value is ready for use.
type Account struct {
	after    map[loadID]usage // for each loaded model that a reading has shown
	lastSeen int64            // the number of the last reading that was used or rejected

	// others has the VRAM of other programs at the last two readings. The lower figure counts, because a single reading may have been
	// taken while Ollama was loading a model for another program.
	others [2]int64
	// expected is the load that the node has announced with BeforeLoad since the last reading.
	expected announcement
}

type announcement struct {
	blob          string // of the model's weights
	othersIsExact bool
}

// loadID identifies one load of a model, as far as /api/ps can.
type loadID struct {
	digest, blob string
	tokens       int
	size, vram   int64
}

func idOf(l cluster.Loaded) loadID { return loadID{l.Digest, l.Blob, l.ContextLength, l.Size, l.VRAM} }

// State is what the node knows of its engine and its GPUs now.
type State struct {
	Loads   []Load
	Reading cluster.VRAMReading // the latest
	// IsLoading says that a model may be loading, whose VRAM would count as another program's.
	IsLoading bool
	// MayPage says that the driver is known to page VRAM without telling Ollama, as NVIDIA's does on Windows.
	MayPage bool
}

// Judge returns the loaded models with their real sizes and their verdicts. A model does not move until its next load, so its verdict
// rests on the first reading that has shown it.
func (a *Account) Judge(s State) []cluster.Loaded {
	a.forgetUnloaded(s.Loads)
	if s.IsLoading {
		a.lastSeen = s.Reading.Number
	}
	if s.Reading.Number == a.lastSeen || !s.readingShowsLoads() {
		return a.verdicts(s)
	}

	// A new runner can look just like the one that it has replaced.
	maps.DeleteFunc(a.after, func(id loadID, _ usage) bool { return id.blob != "" && id.blob == a.expected.blob })
	judged := a.use(s)
	a.expected = announcement{}
	return judged
}

// BeforeLoad takes a reading from just before the node has a model loaded. blob identifies that model's weights.
func (a *Account) BeforeLoad(s State, blob string) {
	a.forgetUnloaded(s.Loads)
	a.expected = announcement{blob: blob}

	// Judge may have rejected this reading already, because the announced load counts as running.
	if !s.readingShowsLoads() {
		return
	}

	judged := a.use(s)
	a.others[1] = a.others[0]
	isUnknown := func(l cluster.Loaded) bool { return l.Fit == cluster.FitUnknown }
	a.expected.othersIsExact = !slices.ContainsFunc(judged, isUnknown)
}

// readingShowsLoads reports whether there is a reading, and it was taken with exactly the present models loaded.
func (s State) readingShowsLoads() bool {
	isSame := func(a cluster.Loaded, b Load) bool { return idOf(a) == idOf(b.Loaded) }
	return len(s.Reading.GPUs) > 0 && slices.EqualFunc(s.Reading.Loaded, s.Loads, isSame)
}

func (a *Account) forgetUnloaded(loads []Load) {
	kept := map[loadID]usage{}
	for _, l := range loads {
		if u, known := a.after[idOf(l.Loaded)]; known {
			kept[idOf(l.Loaded)] = u
		}
	}
	a.after = kept
}

// use learns from a reading what the new loads have taken, and what the other programs have. It returns the verdicts.
func (a *Account) use(s State) []cluster.Loaded {
	isFirst := a.lastSeen == 0
	a.lastSeen = s.Reading.Number
	a.noteNewLoads(s)

	judged := a.verdicts(s)
	others := inUse(s.Reading)
	for _, l := range judged {
		others -= withDriverShare(l)
	}

	a.others = [2]int64{max(others, 0), a.others[0]}
	if isFirst {
		a.others[1] = a.others[0]
	}
	return judged
}

// noteNewLoads stores what the reading says about each model that no earlier one has shown.
func (a *Account) noteNewLoads(s State) {
	u := usage{isMeasured: true, free: s.Reading.GPUs[0].Free, inUse: inUse(s.Reading)}
	for _, gpu := range s.Reading.GPUs {
		u.free = min(u.free, gpu.Free)
	}

	u.taken = u.inUse - min(a.others[0], a.others[1])
	var newLoads []loadID
	for _, l := range s.Loads {
		if earlier, known := a.after[idOf(l.Loaded)]; known {
			u.taken -= withDriverShare(judge(l, earlier, s.MayPage))
		} else {
			newLoads = append(newLoads, idOf(l.Loaded))
		}
	}

	u.isExact = a.expected.othersIsExact && len(newLoads) == 1 && len(s.Reading.GPUs) == 1
	for _, id := range newLoads {
		a.after[id] = u
	}
}

func (a *Account) verdicts(s State) []cluster.Loaded {
	judged := make([]cluster.Loaded, len(s.Loads))
	for i, l := range s.Loads {
		judged[i] = judge(l, a.after[idOf(l.Loaded)], s.MayPage)
	}
	return judged
}

func inUse(r cluster.VRAMReading) (bytes int64) {
	for _, gpu := range r.GPUs {
		bytes += gpu.Total - gpu.Free
	}
	return bytes
}

// withDriverShare returns the VRAM that the driver counts for a model's runner.
func withDriverShare(l cluster.Loaded) int64 {
	if l.VRAM == 0 {
		return 0
	}
	return l.VRAM + cluster.DriverShare
}
