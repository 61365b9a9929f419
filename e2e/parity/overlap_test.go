package parity

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"time"
)

const (
	// arrivalTime is how long a request gets to reach the place where it waits, before the next one is sent.
	arrivalTime = time.Second
	// queuePatience is longer than the node's queue keeps a request that needs another model's memory.
	queuePatience = 13 * time.Second
)

// flight is a request on its way through one machine.
type flight struct {
	outcome
	cancel context.CancelFunc
	done   chan struct{}
}

func launch(url string, r request, header ...string) *flight {
	ctx, cancel := context.WithCancel(context.Background())
	f := &flight{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(f.done)
		f.response = callUntil(ctx, r.method, url+r.route, r.body, header...)
	}()
	return f
}

func (f *flight) hasEnded() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

// pair is a visitor's request on both machines.
type pair struct {
	visitor
	sent         request
	id           string
	alone, ours  *flight
	mayWait      bool // an exemption has excused that, and is not counted again
	mayBeRescued bool // known once the request has ended
}

// overlapRun is an overlap while it is played.
type overlapRun struct {
	*day
	overlap
	pen   *pen
	pairs []*pair

	// These are from before the first request, by the model's weights.
	wasLoaded, wasLoadedAlone map[string]runner
	usageBefore               int64
	reloadedAloneBefore       bool // the earlier request has changed its model's window with Ollama alone

	releasedAt      time.Time
	log, logOfAlone []record
}

func (o overlap) play(d *day) {
	m := &overlapRun{day: d, overlap: o, pen: &pen{step: o.number}}
	defer m.cancelAll()
	m.prepare()
	if d.findings != nil {
		return
	}

	m.holdFirst()
	time.Sleep(o.holdAlone)
	for _, v := range o.visitors[1:] {
		m.sendMeanwhile(v)
	}
	m.checkWaiting()
	m.release()

	aloneEnds := m.awaitAll(func(p *pair) *flight { return p.alone })
	if aloneEnds {
		m.checkEnd()
	}

	if d.excused(ollamaAloneHangs, !aloneEnds || !d.alone.canLoad()) {
		d.t.Logf("Ollama alone hangs: %s", o)
		m.cancelAll()
		d.findings = nil
		restartOllama{d.settings}.play(d)
		m.readLogs()
		return
	}
	m.checkNextLoad()
	if d.findings == nil {
		m.stopAll()
	}
}

// prepare brings both machines into the state in which the first request finds them.
func (m *overlapRun) prepare() {
	if m.holdIn == inLoad {
		m.stopAll()
	}
	if m.before != nil {
		window := m.windowOn(m.alone.process, m.before.model)
		p := m.send(*m.before, "")
		<-p.alone.done
		<-p.ours.done
		m.checkStatus(p.sent, p.alone.outcome, p.ours.outcome)
		m.pairs = nil
		m.reloadedAloneBefore = window > 0 && window != m.windowOn(m.alone.process, m.before.model)
	}

	m.awaitLoaded()
	m.wasLoaded = m.runners(m.behind.process)
	m.wasLoadedAlone = m.runners(m.alone.process)
	m.usageBefore = m.usageAtRest()
	m.readLogs()
	m.log = nil
	m.logOfAlone = nil
}

func (m *overlapRun) readLogs() {
	m.log = append(m.log, m.behind.newRecords()...)
	m.logOfAlone = append(m.logOfAlone, m.alone.newRecords()...)
}

// send sends a visitor's request to both machines.
func (m *overlapRun) send(v visitor, word string) *pair {
	// A direct request reloads a model whose window is shared, which the manual lists as a difference.
	url := m.entry.url
	v.directly = v.directly && !m.excused(avoidsDirectReload, m.mayDiffer(v.model))
	if v.directly {
		url = m.behind.url
	}

	p := &pair{visitor: v, sent: v.request(m.pen, word), id: fmt.Sprintf("overlap-%d-%d", m.number, m.pen.marked)}
	header := []string{"X-Request-Id", p.id}
	if v.isJob {
		header = append(header, "X-Priority", "low")
	}
	p.alone = launch(m.alone.url, p.sent)
	p.ours = launch(url, p.sent, header...)
	m.pairs = append(m.pairs, p)
	return p
}

// mayDiffer reports whether a model has another window on the node's machine.
func (m *overlapRun) mayDiffer(model string) bool {
	if m.holdIn == inLoad && len(m.pairs) > 0 { // Ollama lists nothing during a load
		return false
	}
	return m.windowOn(m.behind.process, model) > m.windowOn(m.alone.process, model)
}

// windowOn returns the window with which a program lists a model as loaded, or 0.
func (d *day) windowOn(p *process, model string) int64 {
	for _, loaded := range p.list("/api/ps") {
		if d.weights[loaded.Get("digest").Str] == model {
			return loaded.Get("context_length").Int()
		}
	}
	return 0
}

// holdFirst sends the first request, and returns when both runners hold it.
func (m *overlapRun) holdFirst() {
	for _, o := range []*ollama{m.alone, m.behind} {
		writeFile(m.t, o.gateFile(), "")
		if m.holdIn == inLoad {
			writeFile(m.t, o.gateFile()+".load", "")
		}
	}
	p := m.send(m.visitors[0], map[phase]string{inPrefill: "HOLDPREFILL", inResponse: "HOLDTOKENS"}[m.holdIn])

	isHeld := func(r record) bool { return r.Event == "held" }
	bothHold := func() bool {
		m.readLogs()
		aloneHolds := p.alone.hasEnded() || slices.ContainsFunc(m.logOfAlone, isHeld)
		return aloneHolds && (p.ours.hasEnded() || slices.ContainsFunc(m.log, isHeld))
	}
	if !within(time.Minute, bothHold) {
		m.t.Fatalf("the runner does not get %s", p.visitor)
	}
	if p.directly { // see awaitLoaded
		within(patience, func() bool { return m.windowOn(m.node.process, p.model) == m.windowOn(m.behind.process, p.model) })
	}
}

// sendMeanwhile sends a request, and returns when it has ended or waits.
func (m *overlapRun) sendMeanwhile(v visitor) {
	p := m.send(v, "")
	m.awaitArrival(p)
	isQueued := func() bool { return m.listed(p.id).Get("state").Str == "waiting" }
	if m.waitsOutQueue && isQueued() {
		within(queuePatience, func() bool { time.Sleep(arrivalTime / 4); return !isQueued() })
		time.Sleep(arrivalTime)
		m.waitsOutQueue = false
	}

	if v.leaves {
		p.alone.cancel()
		p.ours.cancel()
		time.Sleep(arrivalTime)
	}
}

// awaitArrival waits until a request has ended on both machines, or their runners have come to rest. Otherwise a busy computer could
// give the two machines different orders of requests.
func (m *overlapRun) awaitArrival(p *pair) {
	bothEnded := func() bool { return p.alone.hasEnded() && p.ours.hasEnded() }
	for !within(arrivalTime, bothEnded) {
		records := len(m.log) + len(m.logOfAlone)
		m.readLogs()
		if len(m.log)+len(m.logOfAlone) == records {
			break
		}
	}

	m.checkWaiting()
}

func (m *overlapRun) release() {
	m.releasedAt = time.Now()
	for _, o := range []*ollama{m.alone, m.behind} {
		_ = os.Remove(o.gateFile() + ".load") // the held load has usually taken it
		if err := os.Remove(o.gateFile()); err != nil {
			m.t.Fatal(err)
		}
	}
}

// awaitAll reports whether the requests on one machine end.
func (m *overlapRun) awaitAll(on func(*pair) *flight) bool {
	return within(patience, func() bool {
		return !slices.ContainsFunc(m.pairs, func(p *pair) bool { return !on(p).hasEnded() })
	})
}

// canLoad reports whether Ollama's one queue for loads still moves. No other request has these options, so they need a load.
func (o *ollama) canLoad() bool {
	body := object{"model": embedder, "input": "a", "options": object{"num_batch": 100}}
	f := launch(o.url, request{method: http.MethodPost, route: "/api/embed", body: encode(body)})
	defer f.cancel()
	return within(patience, f.hasEnded)
}

func (m *overlapRun) cancelAll() {
	for _, p := range m.pairs {
		p.alone.cancel()
		p.ours.cancel()
	}
}

// stopAll is unloadAll that also stops a pinned model which is about to be restored, and so is not listed.
func (m *overlapRun) stopAll() {
	for _, model := range slices.AppendSeq(slices.Collect(maps.Keys(m.wasLoaded)), maps.Keys(m.requestsFor())) {
		call(http.MethodPost, m.node.url+generateRoute, encode(object{"model": model, "keep_alive": 0}))
	}
	m.unloadAll()
}
