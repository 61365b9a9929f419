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

// visit is the state of one call, from Engines.Send until the end of its response.
type visit struct {
	Call
	e      *Engines
	ctx    context.Context
	to     cluster.Target
	report Report
	leave  func() // leaves the prompt cache's queue; may be nil
	claim  *claim // see Engines.beginCall

	// Except for losses, the remaining fields are set only if the node chooses the model's windows.
	model            *model
	held             cluster.Model
	need             window.Need
	needsWindow      bool          // the response needs the loaded window, which keeps that from shrinking
	sent             chan struct{} // the call's key in Engines.preparing, or nil
	loads            int           // how often the call has loaded the model before its prompt
	keepAlive        time.Duration // the keep-alive that a reload would lose; negative means for ever
	isRemainder      bool          // see loss.isRemainder
	tokens           int           // the length of the prompt in Body
	counted          bool          // the engine has counted tokens; otherwise it is an estimate
	ownTokens        int           // what the model adds to each prompt, such as its own system prompt
	trimmed          bool          // trim has dropped messages from Body
	converted        *native.Call  // Body in Ollama's own API; nil until it is needed
	giveBack         func()        // returns the memory of converted to the Budget
	prompted         bool          // an earlier round has already sent the prompt
	carriedKeepAlive bool          // carryKeepAlive has already asked for a load
	unloadsAtOnce    bool          // the engine unloads the model after each request; see staysUnloaded
	tally            tally
	losses           []loss // the models to restore after the response
	waiter
}

// maxRounds bounds the loads and refusals of one call.
const maxRounds = 12

// errAgain says that a round has added a fact, so that the window is decided again.
var errAgain = errors.New("the model is reloaded too often for this prompt: try again")

// run sends the call with the context window that it needs. Each round decides on a window and takes one step: it loads the model,
// counts the prompt or sends it. A step that has learned something new returns errAgain, and the next round begins.
func (v *visit) run() (*http.Response, error) {
	v.updateTarget() // the engine may have changed while the call waited
	v.refreshIfNotLoaded()
	if v.Detour == cluster.ExploresBesidePin && v.renewsKeepAlive() {
		v.dropKeepAlive()
	}

	claimsModel := !v.own // the node's own calls may reload one of the owner's models
	v.claim = v.e.beginCall(v.to, v.Request.Key(), claimsModel, v.setsKeepAlive())
	choosesWindow := v.begin()
	if !choosesWindow {
		return v.sendRestored(v.HTTP, window.Plan{})
	}
	defer v.releaseOthers(0)
	defer v.dropConversion()

	v.notePossibleDeadlock()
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
		v.leaveRunner()
	}
}

// begin sets v.model and v.need. It returns false if there is no window to choose for the call.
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
	v.e.arrivals++
	v.number = v.e.arrivals
	if v.unloads() {
		v.model.unload(time.Now())
		return false
	}
	if v.Length.Most == 0 {
		v.Length.Most = r.Tokens(1)
		v.Length.Likely = r.Tokens(dialect.BytesPerToken)
	}
	v.need = window.Need{
		Freedom:   v.freedom(),
		NumCtx:    r.NumCtx,
		Output:    r.MaxTokens,
		Prompt:    v.Length.Likely,
		Counted:   v.Length.IfTooLong == Truncate,
		MayRefuse: v.Length.IfTooLong == Refuse || v.Length.IfTooLong == GrowOrPass,
	}
	v.tokens = v.need.Prompt
	v.counted = v.need.Counted
	v.ownTokens = max(v.Length.Most-r.Tokens(1), v.held.OwnText)
	hasUnusableNumCtx := v.Fields.Has(dialect.OwnContext) && r.NumCtx == 0
	if hasUnusableNumCtx { // it is passed on unchanged, for the engine to interpret
		v.need.Freedom = window.Fixed
		v.need.NumCtx = 1
	}
	// A node of 0.3.0 measures a prompt by having its model embed it, and that must not shrink a grown window.
	embedsWithGrownModel := r.Path == dialect.EmbedRoute && v.model.grown > 0
	return !dialect.Embeds(r.Path) || embedsWithGrownModel
}

// freedom returns how far the node may change the call's window.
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
	loadsFirst := plan.Load || (out.needsLoaded && v.mustLoad(plan))
	if loadsFirst {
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
	before := v.to
	responded := v.beginPrompt(plan)
	resp, err := v.sendRestored(out.Request, plan)
	if err != nil {
		responded(false)
		return nil, err
	}
	isWhole := out.mustFit || out.surelyFits
	v.report.Fit.Whole = isWhole && !v.trimmed
	v.tally.isWhole = isWhole && resp.StatusCode == http.StatusOK

	hasFailed := resp.StatusCode >= http.StatusBadRequest
	var errorText string
	if hasFailed {
		errorText = Peek(resp)
	}
	isLoaded := !hasFailed || cluster.SaysTooLong(errorText)
	responded(isLoaded)

	// A keep-alive of 0 is checked with each load, because a model that another program has evicted looks the same.
	_, wasLoaded := v.model.loadedIn(before)
	hasServersKeepAlive := isLoaded && !wasLoaded && !v.setsKeepAlive()
	if hasServersKeepAlive && (!v.knowsKeepAlive() || v.unloadsAtOnce) {
		v.learnKeepAlive(before)
	}

	if hasFailed {
		err = v.learnFromError(plan, out, resp.StatusCode, errorText)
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
		canRetry := out.mustFit || (prompt != 0 && !v.isKnownToExceed(plan) && v.need.Freedom != window.Fixed)
		if !canRetry {
			return nil
		}
		return v.exceeded(plan, prompt, tokens)
	case status == http.StatusNotFound && out.manifest != "":
		v.forgetManifests()
		return errAgain
	case plan.NumCtx > 0 && v.blamesEngine(status, text):
		windowFailed := v.blameUntriedWindow(plan)
		if windowFailed {
			return errAgain
		}
	}
	return nil
}

// mayDropPictures reports whether the request's own window may serve a prompt that a larger one refuses. Ollama counts too little for
// a photo, so only in the smaller window does it drop enough messages.
func (v *visit) mayDropPictures(plan window.Plan) bool {
	truncates := !v.Fields.Has(dialect.NoTruncation) && !v.engineRefuses()
	return truncates && v.Request.Images > 0 && plan.NumCtx > 0 && v.need.Freedom != window.Fixed
}

// exceeded records that the prompt is too long for a window of so many tokens, and returns errAgain. Either length is 0 if the
// engine has not reported it.
func (v *visit) exceeded(plan window.Plan, prompt, tokens int) error {
	tokens = cmp.Or(tokens, plan.Tokens)
	if plan.Tokens == 0 || tokens != plan.Tokens {
		v.refresh()
		tokens = v.learnFromRefusal(plan, tokens)
	}
	if prompt == 0 {
		prompt = v.tokens
	}
	v.tokens = max(prompt, tokens)
	v.counted = true
	if !v.trimmed {
		v.need.Prompt = v.tokens
		v.need.Counted = true
	}
	if tokens == 0 { // the window is unknown, so the node cannot choose a better one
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

	// A prompt that was too long may since have got another request's larger window, and its client must hear whether that was enough.
	hasMoreRoom := v.counted && plan.Tokens > 0
	return v.need.Freedom == window.MayGrow || v.need.MayRefuse || hasMoreRoom
}

// end does the bookkeeping after the response, or after the call has failed.
func (v *visit) end() {
	v.e.endCall(v.claim, v.Fields.Has(dialect.NoKeepAlive))
	if v.leave != nil {
		v.leave()
	}
	if v.needsWindow {
		v.e.mu.Lock()
		v.model.NeededAt = time.Now()
		v.e.mu.Unlock()
	}
	engineUnloadsModel := v.Fields.Has(dialect.NoKeepAlive) || v.unloadsAtOnce
	if v.model != nil && engineUnloadsModel && !v.unloads() {
		v.updateTarget()
		v.e.mu.Lock()
		if !v.sharedRunner { // otherwise another call may still use the model, or may have given it a keep-alive
			v.model.markGone(time.Now())
		}
		v.e.noteNewcomer(v.to, v.model.key) // it may have come and gone without appearing in /api/ps
		v.e.mu.Unlock()
	}
	if v.model != nil {
		v.leaveRunner()
	}
	v.noteCount()
	if v.report.Fit.Refused > 0 && v.losses != nil {
		// The entry node may send the refused prompt again, and restoring other models now could evict its model.
		time.AfterFunc(returnsWithin, func() { v.e.restoreLater(v.losses...) })
		return
	}
	v.e.restoreLater(v.losses...)
}

// refresh reads the engine's lists again.
func (v *visit) refresh() {
	v.e.deps.Refresh(v.ctx, v.to)
	v.updateTarget()
}

// updateTarget sets v.to to the engine's state in the latest View.
func (v *visit) updateTarget() {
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
	if route == dialect.ResponsesRoute {
		return bytes.Contains(c.text(), []byte(`"compaction_trigger"`))
	}
	return route == compactRoute
}

// lacksPrompt reports whether the call only loads or unloads its model.
func (c *Call) lacksPrompt() bool {
	return c.isNative() && !c.Fields.HasPrompt() && !c.Fields.Has(dialect.InputField)
}

func (c *Call) unloads() bool { return c.lacksPrompt() && c.Fields.Has(dialect.NoKeepAlive) }
