package parity

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"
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

// checkAfter checks rules 4 to 6 after a request, or after a step without one.
func (d *day) checkAfter(r request, alone, ours outcome) {
	d.runners(d.behind.process)
	ours.add(d.behind.newRecords()) // the node may have loaded a model by itself

	isRescue := r.mayBeRescued(alone) && len(ours.loads) > len(alone.loads)
	d.checkLoads(r, alone, ours)
	if isRescue {
		d.checkRescued(r)
	} else {
		d.checkLoaded(r, len(alone.loads) > 0 && len(ours.loads) == 0)
	}

	if r.directly {
		d.awaitLoaded()
	}
	d.checkModelList()

	// On a GPU, one model's window decides what is left for the others. So the machines can only be compared again from a common state.
	if d.findings == nil && (isRescue || d.setup.vram > 0 && d.sharesWindow(d.weightsOf(r.model))) {
		d.unloadAll()
	}
}

// sharesWindow reports whether the node has kept a larger window where Ollama alone has loaded the model with a client's num_ctx.
func (d *day) sharesWindow(weights string) bool {
	alone, isLoaded := d.loadedAlone[weights]
	return isLoaded && d.loaded[weights].window > alone.window
}

// checkLoads checks rule 6.
func (d *day) checkLoads(r request, alone, ours outcome) {
	allowances := []allowance{{loadsToResume, d.loadsForPause(ours)}}
	if d.sharesWindow(d.weightsOf(r.model)) {
		allowances = append(allowances, allowance{loadMadeLater, 1})
	}
	if r.mayBeRescued(alone) {
		allowances = append(allowances, allowance{loadsToRescue, d.loadsForRescue()})
	}

	if d.excuseLoads(len(ours.loads)-len(alone.loads), allowances...) > 0 {
		d.broke(moreLoads, "alone %v after %v; through the node %v after %v", windowsOf(alone.loads), d.loadedAlone, windowsOf(ours.loads), d.loaded)
	}
}

// loadsForRescue returns how many loads a rescue may cost.
func (d *day) loadsForRescue() int {
	const smallModels, besideThem, byItself = 2, 1, 1
	return (smallModels + besideThem + byItself) * d.startsPerLoad()
}

// startsPerLoad returns how often Ollama may start a runner until it keeps one. On a GPU it tries four slots and then one, and both
// again after it has evicted a model.
func (d *day) startsPerLoad() int {
	if d.setup.vram > 0 {
		return 4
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

// awaitLoaded waits until the node has seen what is loaded, which takes it up to a second.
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

// checkLoaded compares the loaded models, their windows and their keep-alives. sparedLoad says that only Ollama alone has loaded the
// request's model in this step.
func (d *day) checkLoaded(r request, sparedLoad bool) {
	asked := d.weightsOf(r.model)
	before := d.loaded[asked]
	ours, alone := d.runners(d.behind.process), d.runners(d.alone.process)

	// A reload resets the keep-alive, so a model that was spared one keeps what it had.
	keptItsOwn := sparedLoad && r.keepAlive == nil && ours[asked].name != "" && before.isPinned() == ours[asked].isPinned()
	if !d.sameExpiry(alone[asked], ours[asked]) && d.excused(reloadSpared, keptItsOwn) {
		d.keepAsAlone(r.model, ours[asked].window, alone[asked])
	}

	agree := func() bool {
		ours, alone = d.runners(d.behind.process), d.runners(d.alone.process)
		for weights, a := range alone {
			mayBeLarger := d.sharesWindow(weights) || weights == asked && sparedLoad
			if window := ours[weights].window; window < a.window || window > a.window && !mayBeLarger {
				return false
			}
		}
		return maps.EqualFunc(alone, ours, d.sameExpiry)
	}
	if !within(patience, agree) {
		d.broke(otherLoaded, "alone %v; through the node %v", alone, ours)
	}
	d.loaded, d.loadedAlone = ours, alone
}

// keepAsAlone gives the node's model the keep-alive that it has on the other machine, so that the day can go on.
func (d *day) keepAsAlone(model string, window int, alone runner) {
	var keepAlive any = time.Until(alone.expiresAt).Round(time.Minute).String()
	switch {
	case alone.name == "":
		keepAlive = 0
	case alone.isPinned():
		keepAlive = -1
	}
	body := object{"model": model, "keep_alive": keepAlive, "options": object{"num_ctx": window}}
	call(http.MethodPost, d.node.url+generateRoute, encode(body))
}

// checkRescued checks that a rescue has taken only models that nobody has pinned, and has changed no keep-alive of the others.
func (d *day) checkRescued(r request) {
	var ours, alone map[string]runner
	agree := func() bool {
		ours, alone = d.runners(d.behind.process), d.runners(d.alone.process)
		for weights, a := range alone {
			o, isLoaded := ours[weights]
			isAsked := weights == d.weightsOf(r.model)
			if (isLoaded || isAsked) && !d.sameExpiry(a, o) || !isAsked && d.isOwnersPin(a) && o.window != a.window {
				return false
			}
		}
		return true
	}
	if !within(patience, agree) {
		d.broke(otherLoaded, "after a rescue: alone %v; through the node %v", alone, ours)
	}
}

func (d *day) sameExpiry(a, b runner) bool {
	return a.isPinned() && b.isPinned() || a.expiresAt.Sub(b.expiresAt).Abs() < patience+d.skew
}

// isOwnersPin reports whether somebody has asked to keep a model. A server-wide keep-alive pins nothing.
func (d *day) isOwnersPin(r runner) bool {
	return r.isPinned() && d.settings.get("OLLAMA_KEEP_ALIVE") != "-1"
}

// unloadAll unloads all models, so that both machines are in the same state.
func (d *day) unloadAll() {
	for url, o := range map[string]*ollama{d.alone.url: d.alone, d.node.url: d.behind} {
		isEmpty := within(patience, func() bool {
			loaded := d.runners(o.process)
			for weights := range loaded {
				call(http.MethodPost, url+generateRoute, encode(object{"model": weights, "keep_alive": 0}))
			}
			return len(loaded) == 0
		})
		if !isEmpty {
			d.t.Fatalf("%s does not unload its models", o.url)
		}
		o.newRecords()
	}
	d.awaitLoaded()
	d.loaded, d.loadedAlone = nil, nil
}

// checkModelList compares the names, digests and context lengths that clients see.
func (d *day) checkModelList() {
	modelsOf := func(p *process) (models []string) {
		for _, m := range p.list("/api/tags") {
			models = append(models, m.Get("[name,digest,details.context_length]").Raw)
		}
		return slices.Sorted(slices.Values(models))
	}

	want := modelsOf(d.alone.process)
	var got []string
	if !within(patience, func() bool { got = modelsOf(d.entry.process); return slices.Equal(got, want) }) {
		d.broke(otherList, "only alone %v; only through the node %v", without(want, got), without(got, want))
	}
	ollamaAgrees := func() bool { got = modelsOf(d.behind.process); return slices.Equal(got, want) }
	if !ollamaAgrees() && !d.excused(temporaryName, d.setup.container && within(patience, ollamaAgrees)) {
		d.broke(otherList, "the node's Ollama lacks %v, and has %v", without(want, got), without(got, want))
	}
}
