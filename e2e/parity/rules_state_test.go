package parity

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/tidwall/gjson"
)

// patience is how long the node may take to show or restore a state.
const patience = 20 * time.Second

// runner is a loaded model.
type runner struct {
	name, digest string
	window       int
	expiresAt    time.Time
}

func (r runner) isPinned() bool { return time.Until(r.expiresAt) > 365*24*time.Hour }

func (r runner) String() string {
	if r.isPinned() {
		return fmt.Sprintf("%s in %d for ever", r.name, r.window)
	}
	return fmt.Sprintf("%s in %d for %s", r.name, r.window, time.Until(r.expiresAt).Round(time.Second))
}

// runners returns the loaded models by their weights, as soon as none is about to be unloaded.
func (d *day) runners(o *process) (loaded map[string]runner) {
	settled := within(patience, func() bool {
		loaded = map[string]runner{}
		for _, m := range o.list("/api/ps") {
			r := runner{m.Get("name").Str, m.Get("digest").Str, int(m.Get("context_length").Int()), m.Get("expires_at").Time()}
			if time.Until(r.expiresAt) < 3*time.Second {
				return false
			}
			loaded[d.weights[r.digest]] = r
		}
		return true
	})
	if !settled {
		d.t.Fatalf("%s does not unload a model", o.url)
	}
	return loaded
}

// checkAfter checks rules 5 and 6 after a request, or after a step without one.
func (d *day) checkAfter(r request, alone, ours outcome) {
	weights := d.weightsOf(r.model)
	d.usedAt[weights] = time.Now()
	if r.directly && len(ours.loads) > 0 {
		d.setbacks[weights]++
	}
	loaded, loadedAlone := d.checkLoaded(r, len(alone.loads) > 0)
	if r.directly {
		d.awaitLoaded()
	}
	ours.add(d.behind.newRecords()) // the node may have loaded a model by itself

	needed, allowances := d.loadsForWindows(r, alone, ours)
	allowances = append(allowances, allowance{loadsToResume, d.loadsForPause(ours)})
	if d.sparedLoad[weights] {
		allowances = append(allowances, allowance{loadMadeLater, 1})
	}
	d.sparedLoad[weights] = len(ours.loads) == 0 && (d.sparedLoad[weights] || len(alone.loads) > 0)

	surplus := d.excuseLoads(len(ours.loads)-len(alone.loads)-needed, allowances...)
	if surplus > 0 && !d.excused(loadsToSeeDefault, surplus <= d.loadsForDefault(r)) {
		d.broke(moreLoads, "alone %v after %v; through the node %v after %v", windowsOf(alone.loads), d.loadedAlone, windowsOf(ours.loads), d.loaded)
	}
	d.loaded, d.loadedAlone = loaded, loadedAlone
	d.checkModelList()
}

// awaitLoaded waits until the node has seen what is loaded, which takes it up to a second. Until then it may load a model's last
// window again, or restore its last keep-alive.
func (d *day) awaitLoaded() {
	var loaded, listed map[string]runner
	same := func(a, b runner) bool { return a.window == b.window && d.sameExpiry(a, b) }
	if !within(patience, func() bool {
		loaded, listed = d.runners(d.behind.process), d.runners(d.node.process)
		return maps.EqualFunc(loaded, listed, same)
	}) {
		d.broke(otherLoaded, "Ollama has %v; the node lists %v", loaded, listed)
	}
}

// checkLoaded compares the loaded models and their keep-alive.
func (d *day) checkLoaded(r request, reloadedAlone bool) (ours, alone map[string]runner) {
	asked := d.weightsOf(r.model)
	before, wasLoaded := d.loaded[asked]
	wasGrown := before.window != d.loadedAlone[asked].window

	// The manual lists that a direct request right after `ollama stop` looks like a reload.
	if r.directly && wasGrown {
		d.grownUntil[asked] = time.Now()
	}
	wasJustStopped := !wasLoaded && time.Since(d.grownUntil[asked]) < patience/2

	if r.directly && (wasGrown || wasJustStopped) {
		time.Sleep(2 * time.Second) // the node may restore the keep-alive
	}
	var repaired excuses
	agree := within(patience, func() bool {
		alone, ours = d.runners(d.alone.process), d.runners(d.behind.process)
		// A reload for another num_ctx resets the keep-alive. The node avoids or undoes that, so the model keeps what it had.
		otherNumCtx := reloadedAlone && d.loadedAlone[asked].window != alone[asked].window
		_, stays := ours[asked]
		spared := otherNumCtx && wasLoaded && stays && before.isPinned() == ours[asked].isPinned()
		staysLonger := r.directly && ours[asked].expiresAt.After(alone[asked].expiresAt)
		evicted := d.setup.vram > 0 && !wasLoaded && !reloadedAlone
		isExcused := func() bool {
			return repaired.excused(reloadSpared, spared) ||
				repaired.excused(longerAfterDirectReload, staysLonger && wasGrown) ||
				repaired.excused(directAfterStop, staysLonger && wasJustStopped) ||
				repaired.excused(evictedFromGPU, evicted)
		}
		if !d.sameExpiry(alone[asked], ours[asked]) && isExcused() {
			d.keepAsAlone(r.model, alone[asked])
		}
		return maps.EqualFunc(alone, ours, d.sameExpiry) || d.excused(evictedFromGPU, d.setup.vram > 0 && d.agreeOnGPU(alone, ours))
	})
	d.excuses = append(d.excuses, slices.Compact(repaired)...)
	if !agree {
		d.broke(otherLoaded, "alone %v; through the node %v", alone, ours)
	}
	return ours, alone
}

// keepAsAlone gives the node's model the keep-alive that it has on the other machine, so that the day can go on.
func (d *day) keepAsAlone(model string, alone runner) {
	var keepAlive any = time.Until(alone.expiresAt).Round(time.Minute).String()
	switch {
	case alone.name == "":
		keepAlive = 0
	case alone.isPinned():
		keepAlive = -1
	}
	body := object{"model": model, "keep_alive": keepAlive, "options": object{"num_ctx": alone.window}}
	call(http.MethodPost, d.node.url+generateRoute, encode(body))
	time.Sleep(2 * time.Second) // it may apply only once the model has been idle for a moment
	d.behind.newRecords()
}

// agreeOnGPU reports whether both machines have the same pins, and the same keep-alive for each model that both have loaded.
func (d *day) agreeOnGPU(alone, ours map[string]runner) bool {
	for weights, o := range ours {
		if _, loaded := alone[weights]; !loaded && d.isOwnersPin(o) && !d.isOwnersPin(d.loaded[weights]) {
			return false
		}
	}
	for weights, a := range alone {
		o, loaded := ours[weights]
		if loaded && !d.sameExpiry(a, o) || !loaded && d.isOwnersPin(a) {
			return false
		}
	}
	return true
}

func (d *day) sameExpiry(a, b runner) bool {
	return a.isPinned() && b.isPinned() || a.expiresAt.Sub(b.expiresAt).Abs() < patience+d.skew
}

// isOwnersPin reports whether somebody has asked to keep a model. A server-wide keep-alive pins nothing.
func (d *day) isOwnersPin(r runner) bool {
	return r.isPinned() && d.settings.get("OLLAMA_KEEP_ALIVE") != "-1"
}

// excusedByLimit reports whether a limit of the manual keeps a model's window from growing.
func (d *day) excusedByLimit(model string) bool {
	own := d.weightsOf(model)
	for weights, r := range d.loaded {
		inTheWay := d.isOwnersPin(r) || time.Since(d.usedAt[weights]) < time.Minute
		if d.excused(neighborOnGPU, d.setup.vram > 0 && weights != own && inTheWay) {
			return true
		}
	}
	return d.excused(windowKeepsShrinking, d.setbacks[own] >= 3)
}

// loadsForDefault returns how many loads the node may need to see the model's default window. Otherwise Ollama's own load shows it.
func (d *day) loadsForDefault(r request) int {
	keepsNone := d.settings.get("OLLAMA_KEEP_ALIVE") == "0"
	weights := d.weightsOf(r.model)
	loaded, isLoaded := d.loaded[weights]
	inherited := d.inherited[weights].window == loaded.window
	loadedForAnother := isLoaded && (loaded.name != r.model || loaded.digest != d.digestOf(r.model) || inherited)
	if r.directly || d.examined[r.model] || !(keepsNone || loadedForAnother) {
		return 0
	}
	d.examined[r.model] = true
	if loadedForAnother {
		const thereAndBack = 3 // the way back may go by an estimate first
		return thereAndBack
	}
	return 1
}

// loadsForPause returns how many loads a pause may cost. An Ollama that keeps no model loads it for each request that resumes the job.
func (d *day) loadsForPause(ours outcome) int {
	if !ours.wasPaused || d.settings.get("OLLAMA_KEEP_ALIVE") != "0" {
		return 0
	}
	const renderings, tokenCounts, continuation = 3, 2, 1

	// When a job begins to think, the node checks whether its text can be paused too. The scripted runner may have finished by then.
	const renderingsForText = 2
	return renderings + tokenCounts + continuation + renderingsForText
}

// loadsForWindows returns how many of a step's loads a larger window may have needed, and which further ones are excused.
func (d *day) loadsForWindows(r request, alone, ours outcome) (needed int, more []allowance) {
	weights := d.weightsOf(r.model)
	window, windowAlone := d.loaded[weights].window, d.loadedAlone[weights].window
	if d.setup.vram > 0 {
		return d.loadsForGPU(r, alone)
	}
	if r.directly && window != windowAlone {
		return 0, []allowance{{loadForDirectRequest, 1}}
	}
	if window > 0 && window < windowAlone {
		more = append(more, allowance{loadMadeLater, 1})
	}
	if len(alone.loads) > 0 {
		window, windowAlone = 0, alone.loads[0].Window
	}
	if r.imageRoom > 0 && max(alone.counted, ours.counted)+r.imageRoom >= max(window, windowAlone) {
		more = append(more, allowance{loadForPhoto, 1})
	}
	exceeds := alone.saysTooLong() || max(alone.counted, ours.read().Tokens)+r.imageRoom >= windowAlone
	if exceeds && (r.unloads || d.settings.get("OLLAMA_KEEP_ALIVE") == "0") {
		const ownAndLargest = 2
		return 1, append(more, allowance{loadsWithoutKeepAlive, ownAndLargest})
	}
	window, grown := max(window, windowAlone), 0
	didFit := !exceeds || max(alone.counted, ours.counted)+r.imageRoom < window
	for _, l := range ours.loads {
		// The node may grow a window on an estimate, and leaves up to half of it for the response.
		mayOutgrow := 2*(max(len(r.body), alone.counted, ours.read().Tokens)+r.imageRoom) > window
		if l.Window > window && mayOutgrow {
			window = l.Window
			grown++
		}
	}
	if grown > 1 {
		more = append(more, allowance{loadAfterEstimate, 1})
	}
	if didFit {
		return 0, append(more, allowance{loadForHeadroom, min(grown, 1)})
	}
	return min(grown, 1), more
}

// checkModelList compares the names and digests that clients see, and notes the advertised lengths.
func (d *day) checkModelList() {
	names := func(models []gjson.Result) (names []string) {
		for _, m := range models {
			names = append(names, m.Get("name").Str+" "+m.Get("digest").Str)
		}
		return slices.Sorted(slices.Values(names))
	}
	want := names(d.alone.list("/api/tags"))
	var got []string
	if !within(patience, func() bool { got = names(d.entry.list("/api/tags")); return slices.Equal(got, want) }) {
		d.broke(otherList, "only alone %v; only through the node %v", without(want, got), without(got, want))
	}
	ollamaAgrees := func() bool { got = names(d.behind.list("/api/tags")); return slices.Equal(got, want) }
	if !ollamaAgrees() && !d.excused(temporaryName, within(patience, ollamaAgrees)) {
		d.broke(otherList, "the node's Ollama lacks %v, and has %v", without(want, got), without(got, want))
	}
	d.advertised = d.advertisedNow()
	for name, tokens := range d.advertised {
		hasRoom := d.setup.vram == 0 && name != embedder
		if hasRoom && tokens < d.setup.maxWindow && !d.excusedByLimit(name) {
			d.broke(offersLess, "%d tokens for %s, although memory is plentiful", tokens, name)
		}
	}
}

func (d *day) advertisedNow() map[string]int {
	lengths := map[string]int{}
	for _, m := range d.entry.list("/api/tags") {
		if tokens := m.Get("details.context_length"); tokens.Exists() {
			lengths[m.Get("name").Str] = int(tokens.Int())
		}
	}
	return lengths
}
