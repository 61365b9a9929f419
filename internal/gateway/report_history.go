package gateway

import (
	"cmp"
	"net"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// minLoadMS distinguishes a real load from Ollama's check of a loaded model, which it also reports as load time.
const minLoadMS = 500

// minWaitInside is more than the network and the engine's tokenizer add to a request.
const minWaitInside = time.Second

// phases are the timings of the engine that finished a response. A zero means that the value was not reported.
type phases struct {
	load, prompt, generate time.Duration
	window                 int              // the window that the engine used
	transfer               time.Duration    // in which the body was on its way, from the client and to the engine
	first                  time.Duration    // from the arrival to the first token, which may come after the headers
	request                *cluster.Request // with the model behind an alias
	isWhole                bool             // the engine has read the whole prompt
	trailerTokens          int              // the length of the prompt, if the response itself has no counts
	savedTokens            int              // see api.Gains
}

func (a *attempt) phases(req *request) phases {
	if a == nil {
		return phases{}
	}

	p := phases{
		load:     a.outcome.Load,
		prompt:   a.outcome.Prefill,
		generate: a.outcome.Eval,
		window:   a.window,
		request:  &req.Request,

		isWhole:       a.fit.Whole,
		trailerTokens: a.trailerTokens(),
		savedTokens:   a.savedTokens(),
	}
	if a.x.attempts.Load() == 1 {
		beforeSending := a.sent.Sub(a.x.began) - time.Duration(a.x.progress.waited.Load())
		p.transfer = max(beforeSending, 0) + time.Duration(a.uploading.Load())
	}
	if a.outcome.First > 0 {
		p.first = a.sent.Add(a.outcome.First).Sub(a.x.began)
	}

	// The model may have been loaded by a separate request. That time becomes part of the outcome when the attempt's lease ends, and only
	// if the engine has reported timings.
	hasLeaseEnded := a.done == nil
	includesLoad := hasLeaseEnded && a.outcome.Total > 0
	if !includesLoad {
		p.load += a.loading
	}
	return p
}

// result returns how the request has ended, as one of the api.Result constants.
func (x *exchange) result() string {
	hasFailed := x.aborted || x.status >= http.StatusInternalServerError
	wasInterrupted := hasFailed && x.ctx.Err() != nil
	switch {
	case x.clientLeft || x.status == 0 || wasInterrupted:
		return api.ResultCancelled
	case x.status == http.StatusServiceUnavailable:
		return api.ResultUnavailable
	case x.status == http.StatusTooManyRequests:
		return api.ResultLimited
	case x.status/100 == 4 || x.status == http.StatusNotImplemented:
		return api.ResultRejected
	case hasFailed:
		return api.ResultFailed
	}
	return api.ResultDone
}

// historyEntry returns what the history keeps of a finished request.
func (g *Gateway) historyEntry(x *exchange, listed *api.Request) api.HistoryEntry {
	took := time.Duration(listed.Took)
	p := x.phases
	spent := x.plausibleCost(x.spent.total(took))
	first := cmp.Or(time.Duration(x.progress.first.Load()), p.first)

	// The load time includes a wait for VRAM. If the engine has reported its timings, the wait cannot have been longer than that.
	vramWait, _ := x.progress.vram.state()
	if p.generate > 0 {
		vramWait = min(vramWait, p.load)
	}
	p.load = max(p.load-vramWait, 0)
	queue := time.Duration(x.progress.waited.Load()) + vramWait

	// A response may be the work of several attempts, and the last engine reports only its own time.
	generating, work := x.work.total()
	switch {
	case p.generate > 0:
		p.generate = max(p.generate, generating)
		// Without a stream, the first token arrives with the last, so its time is derived from the engine's timings.
		first = min(cmp.Or(first, took), took-p.generate)
		// An engine's timings leave out the wait for its slot.
		if waitInside := first - p.transfer - queue - p.load - p.prompt; x.attempts.Load() == 1 && waitInside >= minWaitInside {
			queue += waitInside
		}
	case first > 0 && x.progress.tokens.Load() > 0:
		// The engine has reported no timings, so those that the gateway has measured on the stream stand in.
		p.prompt = first - p.transfer - queue - p.load
		p.generate = generating
	case spent.OutputTokens == 0:
		// Nothing was generated, as with embeddings, so all the engine's work was on the prompt.
		p.prompt = cmp.Or(p.prompt, first-p.transfer-queue-p.load)
	}

	// Each duration is clamped, because an engine may report nonsense.
	ms := func(d time.Duration) int64 { return min(max(d, 0), took).Milliseconds() }
	client, _, _ := net.SplitHostPort(x.r.RemoteAddr)
	e := api.HistoryEntry{
		At:     x.began,
		User:   cluster.CallerOf(x.r.Context()).User,
		Client: client,
		Model:  cluster.CanonicalModel(excerpt(x.model)),
		Result: x.result(),
		Status: int64(x.status),

		PromptTokens: cmp.Or(int64(p.trailerTokens), spent.PromptTokens),
		OutputTokens: spent.OutputTokens,
		Context:      cmp.Or(x.progress.window.Load(), int64(p.window)),

		QueueMS:      ms(queue),
		LoadMS:       ms(p.load),
		PromptMS:     ms(p.prompt),
		GenerateMS:   ms(p.generate),
		FirstTokenMS: ms(first),
		TotalMS:      ms(took),

		EntryNode:  g.selfName(g.deps.View()),
		Engine:     listed.Engine,
		Why:        listed.Why,
		FailedNode: listed.FailedNode,
		Resumes:    int64(listed.Resumes),
		Pauses:     int64(listed.Pauses),
		WakeMS:     listed.WakeMS,
		CPUPercent: listed.CPUPercent,
		Work:       work,
	}
	if x.phases.generate > 0 {
		e.TimedBy = api.TimedByEngine
	}

	if at := x.progress.target.Load(); at != nil {
		e.Node = at.Node.Name
		// An engine lists the context window only after it has loaded the model.
		if e.Context == 0 && p.request != nil {
			e.Context = int64(g.windowOn(*at, p.request))
		}
	}

	// Ollama's /v1 routes report no load time. There, a slow start on an engine that did not have the model loaded counts as a load.
	choice := x.progress.why.Load()
	wasCold := choice != nil && !choice.Loaded
	ranColdInCluster := wasCold && x.progress.usedFallback() == "" && !cluster.CloudModel(e.Model)
	unreported := ranColdInCluster && p.load == 0
	if e.LoadMS >= minLoadMS || (unreported && ms(first-queue) >= minLoadMS) {
		e.Loads = 1
	}

	e.Gains = g.gainsOf(x, &e)
	return e
}
