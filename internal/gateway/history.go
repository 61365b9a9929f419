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

// phases are the times of the engine that finished a response. A zero was not reported.
type phases struct {
	load, prompt, generate time.Duration
	context                int              // the window that the engine used
	first                  time.Duration    // from the arrival to the first token, which may come after the headers
	request                *cluster.Request // with the model behind an alias
}

func (a *attempt) phases(req *request) phases {
	if a == nil {
		return phases{}
	}
	p := phases{load: a.outcome.Load, prompt: a.outcome.Prefill, generate: a.outcome.Eval, context: a.context, request: &req.Request}
	if a.outcome.First > 0 {
		p.first = a.sent.Add(a.outcome.First).Sub(a.x.began)
	}
	if a.done != nil || a.outcome.Total <= 0 { // otherwise endLease has added it
		p.load += a.loading
	}
	return p
}

func (x *exchange) result() string {
	switch {
	case x.clientLeft, x.status == 0, (x.aborted || x.status >= 500) && x.ctx.Err() != nil:
		return api.ResultCancelled
	case x.status == http.StatusServiceUnavailable:
		return api.ResultUnavailable
	case x.status == http.StatusTooManyRequests:
		return api.ResultLimited
	case x.status/100 == 4, x.status == http.StatusNotImplemented:
		return api.ResultRejected
	case x.status >= 500, x.aborted:
		return api.ResultFailed
	}
	return api.ResultDone
}

// historyEntry returns what the history keeps of a finished request.
func (g *Gateway) historyEntry(x *exchange, listed *api.Request) api.HistoryEntry {
	took := time.Duration(listed.Took)
	p, spent := x.phases, x.plausibleCost(x.spent.total(took))
	queue, first := time.Duration(x.progress.waited.Load()), cmp.Or(time.Duration(x.progress.first.Load()), p.first)
	switch {
	case p.generate > 0:
		first = min(cmp.Or(first, took), took-p.generate) // without a stream, the first token arrives with the last
	case first > 0 && x.progress.pieces.Load() > 0: // a stream without the engine's times
		p.prompt, p.generate = first-queue-p.load, took-first
	case spent.OutputTokens == 0: // such as embeddings
		p.prompt = cmp.Or(p.prompt, first-queue-p.load)
	}
	ms := func(d time.Duration) int64 { return min(max(d, 0), took).Milliseconds() } // an engine may report nonsense
	client, _, _ := net.SplitHostPort(x.r.RemoteAddr)
	e := api.HistoryEntry{
		At: x.began, User: cluster.CallerOf(x.r.Context()).User, Client: client,
		Model: cluster.CanonicalModel(shown(x.model, 200)), Result: x.result(), Status: int64(x.status),
		PromptTokens: spent.PromptTokens, OutputTokens: spent.OutputTokens, Context: cmp.Or(x.progress.context.Load(), int64(p.context)),
		QueueMS: ms(queue), LoadMS: ms(p.load), PromptMS: ms(p.prompt), GenerateMS: ms(p.generate),
		FirstTokenMS: ms(first), TotalMS: ms(took),
		Engine: listed.Engine, Why: listed.Why, FailedNode: listed.FailedNode, Resumes: int64(listed.Resumes),
		Pauses: int64(listed.Pauses), WakeMS: listed.WakeMS, CPUPercent: listed.CPUPercent,
	}
	if x.phases.generate > 0 {
		e.TimedBy = api.TimedByEngine
	}
	if at := x.progress.target.Load(); at != nil {
		e.Node = at.Node.Name
		if e.Context == 0 && p.request != nil { // an engine lists the window only after it has loaded the model
			e.Context = int64(g.contextOn(*at, p.request))
		}
	}
	why := x.progress.why.Load()
	cold := why != nil && !why.Loaded && x.progress.usedFallback() == "" && !cluster.CloudModel(e.Model)
	unreported := cold && p.load == 0 // as on Ollama's /v1 routes
	if e.LoadMS >= minLoadMS || (unreported && ms(first-queue) >= minLoadMS) {
		e.Loads = 1
	}
	return e
}
