package parity

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"
)

// longestIdle is by how much a gap in the runner's log may exceed the longest one with Ollama alone.
const longestIdle = 6 * time.Second

// checkWaiting checks rule 9, while the first request is still held.
func (m *overlapRun) checkWaiting() {
	first := m.pairs[0]
	for _, p := range m.pairs[1:] {
		waitsOnlyHere := p.alone.hasEnded() && !p.leaves && !p.ours.hasEnded()
		if m.findings != nil || !waitsOnlyHere || p.mayWait {
			continue
		}

		p.mayWait = m.excused(heldOnlyByNode, first.alone.hasEnded() && first.alone.saysTooLong())
		if !p.mayWait && !within(patience, p.ours.hasEnded) {
			m.broke(waitsNewly, "%s has ended with Ollama alone. The node lists %s", p.name, m.listed(p.id))
		}
	}
}

// checkEnd checks all other rules, after the first request was released and Ollama alone has served all.
func (m *overlapRun) checkEnd() {
	allEnd := m.awaitAll(func(p *pair) *flight { return p.ours })
	m.readLogs()
	m.skipIfSpoiled()
	if !allEnd {
		m.broke(neverEnds, "Ollama has %v, and the node lists %s", m.runners(m.behind.process), m.running())
		return
	}

	for _, p := range m.pairs {
		if !p.leaves {
			m.checkPair(p)
		}
	}
	m.checkIdling()
	m.checkLeaks()
	m.checkKeepAlives()
	m.checkAllLoads()
}

// checkPair checks rules 1 to 3 for one request.
func (m *overlapRun) checkPair(p *pair) {
	tags := slices.DeleteFunc(markers.FindAllString(p.sent.body, -1), func(tag string) bool { return strings.Contains(systemPrompt, tag) })
	own := func(log []record) []record {
		return slices.DeleteFunc(slices.Clone(log), func(r record) bool {
			return !slices.ContainsFunc(tags, func(tag string) bool { return strings.Contains(r.Text, tag) })
		})
	}
	alone, ours := p.alone.outcome, p.ours.outcome
	alone.add(own(m.logOfAlone))
	ours.add(own(m.log))
	ours.wasPaused = m.listed(p.id).Get("pauses").Int() > 0
	ours.metOtherModel = len(m.requestsFor()) > 1
	m.skew = max(m.skew, alone.ended.Sub(ours.ended).Abs())
	if *verbose {
		m.t.Logf("%s\nalone: %s: %.200s\nnode:  %s", p.name, &alone, alone.text, &ours)
	}

	p.mayBeRescued = p.sent.mayBeRescued(alone)
	m.checkStatus(p.sent, alone, ours)
	switch {
	case ours.status != http.StatusOK:
	case ours.wasPaused, p.directly, p.model == embedder:
		m.checkResponse(alone, ours, true)
	default:
		m.checkReading(p.client, p.sent, alone, ours)
	}
}

// checkIdling checks rule 11.
func (m *overlapRun) checkIdling() {
	longestGap := func(log []record, on func(*pair) *flight) (longest time.Duration) {
		times := []time.Time{m.releasedAt}
		for _, r := range log {
			times = append(times, r.At)
		}
		for _, p := range m.pairs {
			times = append(times, on(p).ended)
		}
		times = slices.DeleteFunc(times, func(at time.Time) bool { return at.Before(m.releasedAt) })
		slices.SortFunc(times, time.Time.Compare)
		for i := 1; i < len(times); i++ {
			// A real load on the simulated GPU takes seconds, which are no idle time.
			endsLoad := slices.ContainsFunc(log, func(r record) bool { return r.Event == "ready" && r.At.Equal(times[i]) })
			if !endsLoad {
				longest = max(longest, times[i].Sub(times[i-1]))
			}
		}
		return longest
	}
	alone := longestGap(m.logOfAlone, func(p *pair) *flight { return p.alone })
	ours := longestGap(m.log, func(p *pair) *flight { return p.ours })
	if ours > alone+longestIdle {
		m.broke(idlesBesideWaiter, "for %s, and for %s with Ollama alone", ours, alone)
	}
}

var outputCount = regexp.MustCompile(`"(?:eval_count|completion_tokens|output_tokens)":(\d+)`)

// checkLeaks checks rule 12.
func (m *overlapRun) checkLeaks() {
	var sum int64
	for _, p := range m.pairs {
		if counts := outputCount.FindAllStringSubmatch(p.ours.text, -1); counts != nil && !p.directly {
			tokens, _ := strconv.ParseInt(counts[len(counts)-1][1], 10, 64) // it has only digits
			sum += tokens
		}
	}
	booked := m.usageAtRest() - m.usageBefore
	if booked != sum {
		m.broke(leaks, "%d output tokens are booked, but the responses have %d", booked, sum)
	}
}

// usageAtRest returns the output tokens that the cluster has booked, as soon as it lists no request.
func (d *day) usageAtRest() (tokens int64) {
	if !within(patience, func() bool { return len(d.running()) == 0 }) {
		d.broke(leaks, "the node still lists %s", d.running())
	}
	usage := d.entry.callAsAdmin(http.MethodGet, "/api/v1/usage", "")
	for _, count := range gjson.Get(usage.text, "usage.#.output_tokens").Array() {
		tokens += count.Int()
	}
	return tokens
}

func (d *day) running() []gjson.Result {
	return gjson.Get(d.entry.callAsAdmin(http.MethodGet, "/api/v1/requests", "").text, "requests").Array()
}

// requestsFor returns the overlap's requests by their models.
func (m *overlapRun) requestsFor() map[string][]*pair {
	byModel := map[string][]*pair{}
	for _, p := range m.pairs {
		byModel[p.model] = append(byModel[p.model], p)
	}
	return byModel
}

// mayEvict reports whether the overlap's models may not all fit beside those that were loaded.
func (m *overlapRun) mayEvict() bool {
	most, err := strconv.Atoi(m.settings.get("OLLAMA_MAX_LOADED_MODELS"))
	if err != nil {
		most = 3
	}
	models := m.requestsFor()
	for weights := range m.wasLoaded {
		models[weights] = nil
	}
	return len(models) > most || m.setup.vram > 0
}

// sharesRunner reports whether Ollama alone serves a model's requests without a reload between them, in any order.
func (m *overlapRun) sharesRunner(requests []*pair) bool {
	differs := func(p *pair) bool { return p.numCtx != requests[0].numCtx || p.numGPU != requests[0].numGPU }
	return !m.mayEvict() && !slices.ContainsFunc(requests, differs)
}

// checkKeepAlives checks rule 10 for each model whose state does not depend on the order of the requests.
func (m *overlapRun) checkKeepAlives() {
	for model, requests := range m.requestsFor() {
		asked := map[any]bool{}
		for _, p := range requests {
			if p.keepAlive != nil {
				asked[p.keepAlive] = true
			}
		}

		// The node spares some of the reloads with which Ollama alone loses a keep-alive.
		before, wasLoaded := m.wasLoaded[model]
		alone := m.runners(m.alone.process)[model]
		wasSpared := m.before != nil && m.before.model == model && m.reloadedAloneBefore
		mayKeepLonger := wasLoaded && (wasSpared || before.window != alone.window || m.wasLoadedAlone[model].window != alone.window)
		if !m.sharesRunner(requests) || len(asked) > 1 {
			continue
		}

		// The state may be that of the step with or without a cancelled request.
		mayNotArrive := slices.ContainsFunc(requests, func(p *pair) bool { return p.leaves && p.keepAlive != nil })
		onlyLeavers := !slices.ContainsFunc(requests, func(p *pair) bool { return !p.leaves })
		if mayNotArrive || onlyLeavers {
			m.excused(cancelledBeforeArrival, !m.sameExpiry(alone, m.runners(m.behind.process)[model]))
			continue
		}

		var ours runner
		agree := within(patience, func() bool {
			ours = m.runners(m.behind.process)[model]
			keptItsOwn := mayKeepLonger && len(asked) == 0 && ours.name != "" && ours.isPinned() == before.isPinned()
			return m.sameExpiry(alone, ours) || m.excused(reloadSpared, keptItsOwn)
		})
		if !agree {
			m.broke(leavesTrace, "alone %v; through the node %v, after %v", alone, ours, before)
		}
		m.readLogs()
		layers, want := m.behind.gpuLayersOf(model), m.alone.gpuLayersOf(model)
		if alone.name != "" && layers != want {
			m.broke(leavesTrace, "%s has num_gpu %q through the node, and %q alone", model, layers, want)
		}
	}
}

// gpuLayersOf returns the num_gpu with which a model of the library was loaded last.
func (o *ollama) gpuLayersOf(model string) string {
	modelfile := gjson.Get(call(http.MethodPost, o.url+"/api/show", encode(object{"model": model})).text, "modelfile").Str
	for _, r := range slices.Backward(o.loads) {
		if strings.Contains(modelfile, "FROM "+r.Weights) {
			return r.GPULayers
		}
	}
	return "unknown"
}

// checkAllLoads checks rule 6: there are no more loads than with Ollama alone, or than in its worst order of these requests.
func (m *overlapRun) checkAllLoads() {
	var alone, ours outcome
	alone.add(m.logOfAlone)
	ours.add(m.log)

	worst := 0
	for _, requests := range m.requestsFor() {
		if m.sharesRunner(requests) && m.settings.get("OLLAMA_KEEP_ALIVE") != "0" {
			worst++
		} else {
			worst += len(requests)
		}
	}
	worst *= m.startsPerLoad()

	var allowances []allowance
	for _, p := range m.pairs {
		wasPaused := m.listed(p.id).Get("pauses").Int() > 0
		allowances = append(allowances, allowance{loadsToResume, m.loadsForPause(outcome{wasPaused: wasPaused})})
		if p.mayBeRescued {
			allowances = append(allowances, allowance{loadsToRescue, m.loadsForRescue()})
		}
	}
	if surplus := m.excuseLoads(len(ours.loads)-max(worst, len(alone.loads)), allowances...); surplus > 0 {
		m.broke(moreLoads, "%v, of which %d are allowed", windowsOf(ours.loads), len(ours.loads)-surplus)
	}
}

// checkNextLoad checks the second half of rule 8.
func (m *overlapRun) checkNextLoad() {
	if m.findings == nil && !m.behind.canLoad() {
		m.broke(neverEnds, "Ollama loads no model any more. It has %v", m.runners(m.behind.process))
	}
}
