package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/window"
)

// visit is one call on its way into an engine.
type visit struct {
	Call
	e      *Engines
	ctx    context.Context
	to     cluster.Target
	report Report
	leave  func() // the engine's line; may be nil
	claim  *claim // see Engines.beginCall

	// The rest is only for a model whose windows the node chooses.
	model     *model
	held      cluster.Model
	need      window.Need
	needs     bool          // it counts in model.needers
	sent      chan struct{} // its key in Engines.preparing, or nil
	loads     int           // that it has made before its prompt
	keepAlive time.Duration // that the model would lose with a reload; negative for ever
	isRest    bool          // see loss
	tokens    int           // of Body
	counted   bool          // by the engine
	ownTokens int           // that the model adds to each prompt, such as its own system prompt
	trimmed   bool          // Body has lost messages
	converted *native.Call  // of Body; nil until it is needed
	giveBack  func()        // the memory of that
	prompted  bool          // an earlier round has sent the call itself
	carried   bool          // see carryKeepAlive
	unkept    bool          // see staysUnloaded
	tally     tally
	losses    []loss
}

// maxRounds bounds the loads and refusals of one call.
const maxRounds = 12

// errAgain says that a round has added a fact, so that the window is decided again.
var errAgain = errors.New("the model is reloaded too often for this prompt: try again")

// run sends the call with the context window that it needs.
func (v *visit) run() (*http.Response, error) {
	v.current() // the engine may have changed while the call waited
	v.lookIfCold()
	// The node's own calls may load one of the owner's models again.
	v.claim = v.e.beginCall(v.to, v.Request.Key(), !v.own, v.setsKeepAlive())
	if !v.begin() {
		return v.sendRestored(v.HTTP, window.Plan{})
	}
	defer v.releaseOthers(0)
	defer v.dropConversion()
	for round := 1; ; round++ {
		if round == maxRounds {
			v.need.Freedom = window.Fixed
		}
		plan, err := v.decide()
		if err != nil {
			return nil, err
		}
		resp, err := v.carryOut(plan)
		if !errors.Is(err, errAgain) || round == maxRounds {
			return resp, err
		}
	}
}

// begin describes the call's need. It returns false if the call has no window to choose.
func (v *visit) begin() bool {
	r := v.Request
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.notePinned()
	if !ChoosesWindows(v.to, r.Key()) || v.Fields.Has(dialect.WrongType) {
		return false
	}
	v.held, _ = v.to.Model(r.Key())
	v.model = v.e.modelOf(v.held)
	if v.unloads() {
		v.model.unload(time.Now())
		return false
	}
	if v.Length.Most == 0 {
		v.Length.Most, v.Length.Likely = r.Tokens(1), r.Tokens(dialect.BytesPerToken)
	}
	v.need = window.Need{
		Freedom: v.freedom(), NumCtx: r.NumCtx, Output: r.MaxTokens,
		Prompt: v.Length.Likely, Counted: v.Length.IfTooLong == Truncate,
		MayRefuse: v.Length.IfTooLong == Refuse || v.Length.IfTooLong == GrowOrPass,
	}
	v.tokens, v.counted = v.need.Prompt, v.need.Counted
	v.ownTokens = max(v.Length.Most-r.Tokens(1), v.held.OwnText)
	if v.Fields.Has(dialect.OwnContext) && r.NumCtx == 0 { // the engine makes what it will of such a value
		v.need.Freedom, v.need.NumCtx = window.Fixed, 1
	}
	// A node of 0.3.0 measures a prompt by having its model embed it.
	return !dialect.Embeds(r.Path) || r.Path == dialect.EmbedRoute && v.model.grown > 0
}

func (v *visit) freedom() window.Freedom {
	switch {
	case v.own && v.held.OwnContext == 0:
		return window.Any
	case v.own, v.Request.Path == dialect.EmbedRoute: // a model with the same weights may be loaded with less than its num_ctx
		return window.MayShare
	case v.Request.OneVariant, !v.generates() && !v.compacts(): // such as a transcription
		return window.Fixed
	case v.Fields.Has(dialect.OwnContext | dialect.Truncation), v.lacksPrompt():
		return window.MayShare
	}
	return window.MayGrow
}

// carryOut takes the next step of a plan.
func (v *visit) carryOut(plan window.Plan) (*http.Response, error) {
	defer v.closeRound()
	if plan.Refuse {
		return v.refusal(), nil
	}
	if v.isKnownToExceed(plan) && !plan.Load {
		if err := v.trim(plan); err != nil {
			return nil, err
		}
	}
	out, err := v.outgoing(plan)
	if err != nil {
		v.e.deps.Log.Debug("cannot choose a request's context window", "id", v.Request.ID, "why", err)
		v.need.Freedom = window.Fixed
		return nil, errAgain
	}
	if plan.Load || out.needsLoaded && v.mustLoad(plan) {
		return nil, v.load(plan)
	}
	if out.needsCount {
		if err := v.count(plan, &out); err != nil {
			return nil, err
		}
	}
	return v.prompt(plan, out)
}

// prompt sends the call itself.
func (v *visit) prompt(plan window.Plan, out outgoing) (*http.Response, error) {
	v.prompted = true
	before, responded := v.to, v.announce(plan)
	resp, err := v.sendRestored(out.Request, plan)
	if err != nil {
		responded(false)
		return nil, err
	}
	isWhole := out.mustFit || out.surelyFits
	v.report.Fit.Whole = isWhole && !v.trimmed
	v.tally.isWhole = isWhole && resp.StatusCode == http.StatusOK
	if resp.StatusCode < http.StatusBadRequest {
		responded(true)
		if _, wasLoaded := v.model.loadedIn(before); !wasLoaded && !v.setsKeepAlive() && !v.knowsKeepAlive() {
			v.learnKeepAlive(before)
		}
	} else {
		text := Peek(resp)
		responded(cluster.SaysTooLong(text))
		err = v.learnFromError(plan, out, resp.StatusCode, text)
	}
	resp.Body = v.tally.watch(resp.Body)
	if err == nil && out.response != nil {
		err = out.response(resp)
	}
	if err != nil {
		_ = resp.Body.Close() // only read from
		return nil, err
	}
	return resp, nil
}

// learnFromError returns errAgain if another window, or another way to ask for it, may help.
func (v *visit) learnFromError(plan window.Plan, out outgoing, status int, text string) error {
	switch {
	case cluster.SaysTooLong(text) && v.generates():
		if !out.mustFit && v.isKnownToExceed(plan) && v.mayDropPictures(plan) {
			v.need.Freedom = window.Fixed
			return errAgain
		}
		prompt, tokens := lengthsIn(status, text)
		if !out.mustFit && (prompt == 0 || v.isKnownToExceed(plan) || v.need.Freedom == window.Fixed) {
			return nil
		}
		return v.exceeded(plan, prompt, tokens)
	case status == http.StatusNotFound && out.manifest != "":
		v.forgetManifests()
		return errAgain
	case plan.NumCtx > 0 && v.blamesEngine(status, text) && v.failedUnseen(plan):
		return errAgain
	}
	return nil
}

// mayDropPictures reports whether the request's own window may serve a prompt that a larger one refuses. Ollama counts too little for
// a photo, so only in the smaller window does it drop enough messages.
func (v *visit) mayDropPictures(plan window.Plan) bool {
	truncates := !v.Fields.Has(dialect.NoTruncation) && !v.engineRefuses()
	return truncates && v.Request.Images > 0 && plan.NumCtx > 0 && v.need.Freedom != window.Fixed
}

// exceeded notes that the prompt is too long for a window. The engine may have left either length unsaid.
func (v *visit) exceeded(plan window.Plan, prompt, tokens int) error {
	tokens = cmp.Or(tokens, plan.Tokens)
	if plan.Tokens == 0 || tokens != plan.Tokens {
		v.refresh()
		tokens = v.showed(plan, tokens)
	}
	if prompt == 0 {
		prompt = v.tokens
	}
	v.tokens, v.counted = max(prompt, tokens), true
	if !v.trimmed {
		v.need.Prompt, v.need.Counted = v.tokens, true
	}
	if tokens == 0 { // the engine tells nothing on which a choice could rest
		v.need.Freedom = window.Fixed
	}
	return errAgain
}

// isKnownToExceed reports whether the engine has counted more tokens than the plan's window holds.
func (v *visit) isKnownToExceed(plan window.Plan) bool {
	return v.counted && plan.Tokens > 0 && v.tokens >= plan.Tokens
}

// mustFit reports whether the prompt is to be refused if it is too long. The refusal tells how far the window must grow.
func (v *visit) mustFit(plan window.Plan) bool {
	switch {
	case v.isKnownToExceed(plan):
		return false
	case v.need.Freedom == window.Fixed, !v.generates() && !v.compacts():
		return false
	}
	return v.need.Freedom == window.MayGrow || v.need.MayRefuse
}

// end comes after the response.
func (v *visit) end() {
	v.e.endCall(v.claim, v.Fields.Has(dialect.NoKeepAlive))
	if v.leave != nil {
		v.leave()
	}
	if v.needs {
		v.e.mu.Lock()
		v.model.needers--
		v.model.NeededAt = time.Now()
		v.e.mu.Unlock()
	}
	if v.model != nil && (v.Fields.Has(dialect.NoKeepAlive) || v.unkept) && !v.unloads() {
		v.current()
		v.e.mu.Lock()
		if v.model.open == 0 {
			v.model.gone(time.Now())
		}
		v.e.noteNewcomer(v.to, v.model.key) // no list may have shown it
		v.e.mu.Unlock()
	}
	v.noteCount()
	if v.report.Fit.Refused > 0 && v.losses != nil { // the prompt may come back, and must not find its model evicted
		time.AfterFunc(returnsWithin, func() { v.e.restoreLater(v.losses...) })
		return
	}
	v.e.restoreLater(v.losses...)
}

// refresh reads the engine's lists again.
func (v *visit) refresh() {
	v.e.deps.Refresh(v.ctx, v.to)
	v.current()
}

// current takes the engine as the node sees it now.
func (v *visit) current() {
	if now, there := v.e.deps.View().Target(v.to.ID()); there {
		v.to = now
	}
}

func (c *Call) isNative() bool { return dialect.DialectOf(c.Request.Path) == dialect.OllamaDialect }

func (c *Call) generates() bool {
	_, generates := dialect.FormOf(c.Request.Path)
	return generates
}

// compacts reports whether the call may ask for a summary of its conversation.
func (c *Call) compacts() bool {
	route := c.Request.Path
	return route == compactRoute || route == dialect.ResponsesRoute && bytes.Contains(c.text(), []byte(`"compaction_trigger"`))
}

// lacksPrompt reports whether the call only loads or unloads its model.
func (c *Call) lacksPrompt() bool {
	return c.isNative() && !c.Fields.HasPrompt() && !c.Fields.Has(dialect.InputField)
}

func (c *Call) unloads() bool { return c.lacksPrompt() && c.Fields.Has(dialect.NoKeepAlive) }
