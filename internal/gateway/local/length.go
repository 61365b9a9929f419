package local

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Ollama silently truncates a prompt that is longer than its context window. If the entry node asks for that, this file finds out
// beforehand, and refuses the prompt. Ollama itself gives the answer, in a way that depends on the route:
//
//   - Its own API refuses a long prompt if the request has truncate: false.
//   - /v1/messages and /v1/responses refuse it anyway.
//   - For the two routes of completions, it counts the tokens (count.go).
//
// Where none of these works, only a prompt with more words than the window has tokens is refused.

// Length is what the entry node knows about a prompt, in tokens. The zero value means that it has sent no length.
type Length struct {
	Most      int // an upper bound
	Least     int // a lower bound, from an earlier refusal
	IfTooLong Overflow
}

// Overflow is what happens to a prompt that its window does not hold. Nodes send each other these numbers.
type Overflow uint8

// The overflows.
const (
	LeaveToEngine Overflow = iota // the engine truncates or refuses it, as it does alone
	Rescue                        // it has been refused; the node tries to get a larger window, and otherwise refuses it again
	Refuse                        // it is refused, so that the entry node can look for another engine
)

// Fit is how a prompt has fitted into its context window. The figures are tokens, and 0 means unknown.
type Fit struct {
	Window        int           // the window that the prompt got
	RefusedTokens int           // a lower bound for the length of the prompt, if it was refused
	SentTokens    int           // the same, if it was measured only after it had been sent
	Whole         bool          // the prompt was not truncated
	Loading       time.Duration // the time spent on loads ahead of the prompt
}

// IsTooLong reports whether a window is known, and leaves a prompt of so many tokens no room for a response.
func IsTooLong(tokens, window int) bool { return window > 0 && tokens >= window }

// sendIfItFits sends the call, or refuses it as its Length asks. It fills in v.report.Fit.
func (v *visit) sendIfItFits() (*http.Response, error) {
	fit := &v.report.Fit
	if !v.target.Engine.Can().Truncates || v.held.MLX() || v.lacksPrompt() {
		return v.sendRestored(v.withUsage())
	}

	fit.Window = v.knownWindow()
	fit.Whole = v.surelyFits(v.sureWindow())
	if fit.Whole || !v.mustCheck() {
		return v.sendAndJudge(v.withUsage(), false)
	}

	switch {
	case IsTooLong(v.Length.Least, fit.Window):
		return v.refusal(v.Length.Least), nil
	case v.isFirstLoad() && v.canCount():
		return v.sendAndMeasure()
	case v.isNative():
		return v.sendWithoutTruncation()
	case v.Fields.ExpectsRefusal() && !v.target.Engine.PredatesFitting():
		return v.sendAndJudge(v.withUsage(), true)
	}

	if tokens := v.measure(); IsTooLong(tokens, fit.Window) {
		return v.refusal(tokens), nil
	}
	return v.sendAndJudge(v.withUsage(), false)
}

// isFirstLoad reports whether the model's only holder has to load it into an empty Ollama whose keep-alive is not known yet. A refusal
// could gain neither another engine nor a rescue, and with OLLAMA_KEEP_ALIVE=0 each call ahead of the prompt would cost a load.
func (v *visit) isFirstLoad() bool {
	v.e.mu.Lock()
	isUnknown := v.e.state.ServerKeepAlive() == 0
	v.e.mu.Unlock()

	loadsAlone := v.isLoadDue() && len(v.target.Loaded) == 0
	return isUnknown && loadsAlone && v.isOnlyReplica()
}

// sendAndMeasure sends the call as it came, and measures its prompt afterwards, unless that would load the model again.
func (v *visit) sendAndMeasure() (*http.Response, error) {
	resp, err := v.sendAndJudge(v.withUsage(), false)
	v.e.tell(residency.Responded{Call: v.call})
	v.hasLoaded = v.refresh()

	if loaded, _ := v.loaded(); v.e.staysLoaded(v.call.Key, loaded) {
		defer v.releaseLoads()
		v.report.Fit.SentTokens = v.measure()
	}
	return resp, err
}

// sendWithoutTruncation sends a call of Ollama's own API so that a long prompt is refused. Ollama does that only once the call has a slot,
// which it would then have to wait for again. So a prompt that is probably too long is counted first.
func (v *visit) sendWithoutTruncation() (*http.Response, error) {
	fit := &v.report.Fit
	if IsTooLong(v.Request.Tokens(dialect.BytesPerToken), fit.Window) {
		if tokens, window := v.count(); IsTooLong(tokens, window) {
			fit.Window = window
			return v.refusal(tokens), nil
		}
	}
	return v.sendAndJudge(v.request(v.Request.Path, rawjson.With(v.object(), field("truncate", "false"))), true)
}

// sureWindow returns the least window that the call gets. If its model is evicted first, Ollama chooses the window again.
func (v *visit) sureWindow() int {
	window := cmp.Or(v.report.Fit.Window, cluster.LeastContext)
	if v.namedWindow() == 0 && v.mayBeEvicted() {
		return min(window, cluster.UsualContext)
	}
	return window
}

// mustCheck reports whether a long prompt is to be refused. That is not worth a second load if no other engine could take the prompt.
func (v *visit) mustCheck() bool {
	costsLoadInVain := v.isOnlyReplica() && (v.unloadsAfterwards() || v.mayBeEvicted())
	return v.Length.IfTooLong != LeaveToEngine && !costsLoadInVain
}

func (v *visit) isOnlyReplica() bool { return len(v.e.deps.View().Replicas(v.Request.Key())) <= 1 }

// sendAndJudge sends the prompt, and completes v.report.Fit. isRefusable says that the engine refuses it if it is too long. The node's
// refusal then takes the place of the engine's.
func (v *visit) sendAndJudge(out *http.Request, isRefusable bool) (*http.Response, error) {
	resp, err := v.sendRestored(out)
	if err != nil {
		return nil, err
	}

	fit := &v.report.Fit
	if resp.StatusCode == http.StatusOK {
		fit.Whole = fit.Whole || isRefusable
		if !fit.Whole && v.namedWindow() == 0 {
			fit.Window = cmp.Or(v.listedWindow(), fit.Window)
		}
		return resp, nil
	}

	text := Peek(resp)
	if !isRefusable || !cluster.SaysTooLong(text) {
		return resp, nil
	}
	_ = resp.Body.Close()

	tokens, window := lengthsIn(resp.StatusCode, text)
	fit.Window = cmp.Or(window, v.listedWindow(), fit.Window)
	return v.refusal(max(tokens, fit.Window, 1)), nil
}

// listedWindow asks the engine with which window the call's model is loaded now.
func (v *visit) listedWindow() int {
	v.refresh()
	loaded, _ := v.loaded()
	return loaded.ContextLength
}

// refusal returns the response that sends a long prompt back to the entry node. No client sees it.
func (v *visit) refusal(tokens int) *http.Response {
	fit := &v.report.Fit
	fit.RefusedTokens = tokens

	body := fmt.Sprintf(`{"error":"request (%d tokens) exceeds the available context size (%d tokens)"}`, tokens, fit.Window)
	return jsonResponse(http.StatusBadRequest, body)
}

// surelyFits reports whether the prompt fits a window even if each byte is a token, and its template prints each <, > and & as a JSON
// escape, as Go's templates do in a tool call.
func (v *visit) surelyFits(window int) bool {
	const escapeAdds = len(`\u003c`) - 1
	most := max(v.Length.Most, v.Request.Tokens(1)+v.held.OwnText)
	if most >= window {
		return false
	}

	for _, piece := range v.Body {
		most += escapeAdds * (bytes.Count(piece, []byte("<")) + bytes.Count(piece, []byte(">")) + bytes.Count(piece, []byte("&")))
	}
	return most < window
}
