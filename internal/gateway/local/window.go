package local

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Ollama chooses a model's context window when it loads the model, unless the request or the Modelfile names one. This file tells which
// window a call gets, and has the only edit of a client's window.

// namedWindow returns the window that the call or its Modelfile names, or 0.
func (v *visit) namedWindow() int {
	named := cmp.Or(v.Request.NumCtx, v.held.OwnContext)
	return min(named, cmp.Or(v.held.Trained(), named))
}

// hasOtherWindow reports whether the model is loaded with a window that the call may not get.
func (v *visit) hasOtherWindow() bool {
	loaded, isLoaded := v.loaded()
	return isLoaded && loaded.ContextLength != cmp.Or(v.namedWindow(), v.held.Context)
}

// knownWindow returns the window that the call gets, or 0 if only Ollama's next load will tell.
func (v *visit) knownWindow() int {
	if named := v.namedWindow(); named > 0 {
		return named
	}

	if v.isLoadDue() || (v.call == nil && v.hasOtherWindow()) {
		return 0
	}
	loaded, _ := v.loaded()
	return loaded.ContextLength
}

// isLoadDue reports whether the main Ollama may have to load the model for the call's prompt.
func (v *visit) isLoadDue() bool { return v.admitted.Loads && !v.hasLoaded }

// namesSmallerWindow reports whether a client's prompt names a smaller window than the loaded one.
func (v *visit) namesSmallerWindow() bool {
	loaded, _ := v.loaded()
	isClientsPrompt := !v.own && v.generates() && !v.unloads()
	return isClientsPrompt && v.Request.NumCtx > 0 && v.namedWindow() < loaded.ContextLength
}

// shareWindow lets a call run in the larger window that is loaded, if its prompt surely fits the one that it names. Ollama would load the
// model again, and lose its KV cache.
func (v *visit) shareWindow() {
	if !v.namesSmallerWindow() || v.hasOtherOptions() || !v.surelyFits(v.namedWindow()) {
		return
	}

	// A smaller window may move the model back to the GPU, and one that is about to go must not be loaded again.
	loaded, _ := v.loaded()
	hasSpilled := v.target.Machine().FitOf(loaded) == cluster.Spilled
	if hasSpilled || !v.e.staysLoaded(keyOf(v.held), loaded) {
		return
	}

	v.call.PutsOff = v.Request.NumCtx
	request := *v.Request
	request.NumCtx = loaded.ContextLength
	v.Request = &request
	v.setFields(optionsField(v.object().Get("options"), loaded.ContextLength)...)
	v.call.Choice = v.e.status(v.call.Key).Choice
	v.call.MayReload = false
}

// windowToKeep returns the num_ctx with which a request leaves a loaded model as it is. That is 0 for the window that Ollama has chosen.
func windowToKeep(t cluster.Target, model string) int {
	loaded, _ := t.RunnerOf(model)
	held, _ := t.Model(model)
	if !t.Engine.Can().Truncates || loaded.ContextLength == held.Context {
		return 0
	}
	return loaded.ContextLength
}

// AsLoaded edits a request body of Ollama's own API so that it keeps the window of a loaded model.
func AsLoaded(t cluster.Target, model string, body []byte) []byte {
	return WithWindow(body, windowToKeep(t, model))
}

// WithWindow edits a request body of Ollama's own API so that it asks for a context window, as a client would. 0 changes nothing.
func WithWindow(body []byte, tokens int) []byte {
	options := rawjson.Value(body).Get("options")
	return rawjson.With(body, optionsField(options, tokens)...).Bytes()
}
