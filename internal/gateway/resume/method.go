// Package resume decides how another engine generates the rest of a broken response. It makes the requests' bodies and reads small
// responses. It sends nothing, and has no clock.
//
// Decide returns the best Method that is not refused. The gateway tries the methods in this order until one works, except that
// Prefill comes first on /v1, where Ollama then reads the client's request itself:
//
//   - Raw: ask the engine for the prompt that it would make of the client's request (Render, ReadRendering). Then let it go on
//     after that prompt and the client's text (RawBody).
//   - Probe: as Raw, with a second rendering (RenderWhole). It shows what the model's template writes before the text, such as
//     the thinking (ProbedBody). A background job can also go on in the middle of its thinking (ParserOf).
//   - Prefill: send the client's request with the thinking and the text at its end (PrefillBody). Only with this method does the engine
//     parse tool calls in the rest. An Ollama must first show that its template leaves such a message open (Trial, ReadTrial).
//   - Replay: send the client's request again. The gateway drops the part that the client has. NeedsSeed and WithSeed make
//     requests repeatable before they are first sent.
//
// Before a continuation without tools, an Ollama counts the tokens of the prompt and of the client's text (ToCount, CountBody,
// ReadCount). Otherwise, or if that has failed, the engine counts the prompt at the end. The rest of a response in JSON counts only if the whole is
// valid (FormatOf).
//
// Invariants: the second engine gets only the settings that the client has set, so the same defaults apply. A limit of tokens
// holds for the whole response. If the parts cannot be joined exactly, the result is an error, never another response. Replay is
// the last resort, and is never refused. The long texts of a request are never decoded. Only /v1/messages and /v1/responses are
// converted, because Ollama cannot render them: see source.
package resume

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Response is a client's request, and the part of the response that the client has.
type Response struct {
	Path string // the client's route
	Body []byte // JSON, as the first engine got it
	// Model is the model to ask for, if Body names an alias.
	Model string
	// Text and Thinking are the client's part, without JSON's escapes.
	Text, Thinking string
	// Pieces is about how many tokens the client has: one for each record with text or thinking, or as many as the
	// record has log probabilities. A record may hold more tokens (one character of several, or a stop sequence
	// that was not completed), so Pieces is rather too low than too high.
	Pieces int
	// HasToolCall says that the response has a complete tool call, which the next engine must make again.
	HasToolCall bool
	// HasHalfCall says that the response ends in the middle of a tool call.
	HasHalfCall bool
	// Unsent says that the response is still in the gateway's buffer, so it can start over without the risk of a different text.
	Unsent bool
	// HasOtherContent says that the client has a part that is neither thinking nor text, such as the result of a search.
	HasOtherContent bool
	// Suspect says that the response may have ended because Ollama's parser rejected what came next.
	Suspect bool
	// Background says that the response belongs to a background job, which is a request with low priority. Where the model's parser allows
	// it, such a response is resumed even in the middle of its thinking.
	Background bool
	// Paused says that the response was paused, and no engine has failed. It then starts over rather than lose the "context" field
	// of /api/generate.
	Paused bool
	// Refused has the methods that have not worked for this response.
	Refused Methods

	onlyCount   bool // the request counts tokens; see ToCount
	onlyContext bool // see ToContext
}

// Facts is what Decide must know about the model and the resuming engine. For an Ollama, ReadShow reads it.
type Facts struct {
	Continues cluster.Continuation // "" counts as cluster.ByRendering

	Thinks     bool   // the model can think, and does unless told otherwise
	Thinking   string // its own levels of thinking as JSON, if its renderer has any
	Renderer   string // Ollama's built-in renderer for the model's prompts; "" if it uses a template
	Parser     string // Ollama's built-in parser for the model's responses; "" for none
	Jinja      bool   // the template in the model's file makes the prompts of chats
	BOS        string // the first token of a prompt, if both renderer and tokenizer add it
	NumPredict int    // the model's own limit of tokens; 0 for none

	// IsSupported says that the engine is known to be cluster.OldestOllama or later. ReadShow does not know that.
	IsSupported bool
	// TruncatesAlways says that the engine is an Ollama before 0.41, which truncates a long prompt on
	// /v1/messages and /v1/responses too. ReadShow does not know that either.
	TruncatesAlways bool
}

// isOllama reports whether the engine is an Ollama, so that Ollama's own code reads the request.
func (facts Facts) isOllama() bool {
	return facts.Continues == cluster.ByRendering || facts.Continues == ""
}

// Method is how another engine generates the rest of a response.
type Method int

// The methods; see the package comment for what each takes.
const (
	None    Method = iota // no engine can resume: the client gets an error
	Finish                // the output limit is reached: the gateway itself ends the response, with "length"
	Raw                   // go on after the rendered prompt and the text
	Probe                 // as Raw, with what the template writes before the text
	Prefill               // the client's request with the text at its end
	Replay                // the client's request again, from the beginning
)

// Methods is a set of methods.
type Methods uint32

// Set returns the set that has only this method.
func (m Method) Set() Methods { return 1 << m }

func (set Methods) has(m Method) bool { return set&m.Set() != 0 }

func (m Method) String() string {
	return [...]string{"none", "finish", "raw", "probe", "prefill", "replay"}[m]
}

// Decide returns the method for a response and an engine. The second value tells why a better method is not possible. It is
// "" for Raw and Prefill. If the client has nothing yet, the response starts from the beginning.
func Decide(resp Response, facts Facts) (Method, string) {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	switch {
	case err != nil:
		return None, err.Error()
	case resp.HasHalfCall:
		return None, "part of a tool call was already sent"
	case r.choices > 1:
		return None, "the client asked for several completions"
	case resp.HasToolCall:
		return r.decideAfterCall(resp, facts)
	}

	limit := r.limit(facts)
	reachesLimit := limit >= 0 && resp.Pieces >= limit && resp.Pieces > 0
	if reachesLimit && !resp.Refused.has(Finish) {
		return Finish, "the output limit is reached"
	}

	// A raw response would bypass the parser, and turn a malformed tool call into text.
	mayBeMalformedCall := resp.Suspect && facts.Parser != ""
	prefersPrefill := mayBeMalformedCall || !r.isOnAPI()
	switch {
	case resp.Text == "" && resp.Thinking == "":
		return Replay, "nothing was sent yet"
	case resp.Text == "":
		return r.decideInThinking(resp, facts), "it was interrupted while thinking"
	case resp.HasOtherContent:
		return Replay, "the response has a part that cannot be put into a prompt"
	case r.format && !r.continuesFormat(facts):
		return Replay, "the request asks for structured output, and a grammar cannot start in the middle"
	case prefersPrefill && r.whyNoPrefill(resp, facts) == "":
		return Prefill, ""
	}

	if facts.Continues == cluster.ByRendering {
		method, why := r.decideRaw(resp, facts)
		if method != Replay && !resp.Refused.has(method) {
			return method, why
		}
	}

	if why := r.whyNoPrefill(resp, facts); why != "" {
		return Replay, why
	}
	return Prefill, ""
}

// decideAfterCall returns the method for a response with a complete tool call. The next engine must parse calls, which rules out Raw and
// Probe.
func (r *request) decideAfterCall(resp Response, facts Facts) (Method, string) {
	if resp.Unsent || resp.HasOtherContent || r.format {
		return Replay, "the response has a tool call"
	}
	if why := r.whyNoPrefill(resp, facts); why != "" {
		return Replay, why
	}
	return Prefill, ""
}

// decideInThinking returns the method for a response that has only thinking.
func (r *request) decideInThinking(resp Response, facts Facts) Method {
	mayProbe := resp.Background && !resp.HasOtherContent && !resp.Refused.has(Probe)
	if !mayProbe || facts.Continues != cluster.ByRendering {
		return Replay
	}

	// A grammar that starts at once would put the structured output into the thinking.
	if r.format && !facts.delaysGrammar() {
		return Replay
	}

	method, _ := r.decideRaw(resp, facts)
	return method
}

// delaysGrammar reports whether Ollama starts the grammar of /api/generate only where the thinking ends. A supported version does,
// if its own parser or a Go template tells it where that is.
func (facts Facts) delaysGrammar() bool {
	return facts.IsSupported && (facts.Parser != "" || !facts.Jinja)
}

// continuesFormat reports whether an engine may go on in the middle of the request's JSON. An Ollama does so without the grammar, a
// llama-server within it.
func (r *request) continuesFormat(facts Facts) bool {
	able := facts.Continues == cluster.ByRendering || (facts.Continues == cluster.ByPrefill && r.path != dialect.CompletionsRoute)
	return able && !r.tools && newFormat(r.schema) != nil
}

// decideRaw chooses between Raw and Probe, or returns Replay if neither is possible. If the model thinks, or Ollama parses its output,
// the model may have generated more before the text than the client has seen.
func (r *request) decideRaw(resp Response, facts Facts) (Method, string) {
	if r.tools {
		return Replay, "a raw response is not parsed for tool calls"
	}

	// A raw response lacks the "context" field of /api/generate, but a regenerated one has it. Regenerating fails if the text differs from
	// the client's, so it is chosen only where that cannot happen, or where the client evidently uses the context.
	losesContext := resp.Text != "" && r.returnsContext() && !passesText(facts)
	prefersContext := resp.Paused || resp.Unsent || r.hasContext()
	if losesContext && prefersContext {
		return Replay, "a raw response has no context, and the model's parser cannot start in the middle of the text"
	}

	willThink := facts.Thinks && !r.forbidsThinking()
	switch {
	case resp.Thinking != "" && !r.chatLike():
		return Replay, "the response includes thinking, and the prompt is not a list of messages"
	case resp.Thinking != "":
		return Probe, "the response includes thinking before the text"
	case r.isRaw():
		return Raw, ""
	case r.hasPrompt() && facts.Jinja:
		// Ollama leaves the thinking in the text here, so the client has seen all output.
		return Raw, ""
	case willThink && !r.chatLike():
		return Replay, "it is a thinking model, and the prompt is not a list of messages"
	case willThink:
		return Probe, "it is a thinking model"
	case r.format:
		// The grammar allows no output before the text.
		return Raw, ""
	case facts.Parser != "" && r.chatLike() && !r.hasContext():
		return Probe, "Ollama parses this model's output"
	}
	return Raw, ""
}

// whyNoPrefill returns why the engine cannot continue a text at the end of the client's request, or "" if it may be able to.
func (r *request) whyNoPrefill(resp Response, facts Facts) string {
	ollama := facts.Continues == cluster.ByRendering

	switch {
	case resp.Refused.has(Prefill):
		return "the engine cannot continue a partial response"
	case !r.appendable:
		return "the prompt does not end in a string that can be extended"
	case r.path == dialect.CompletionsRoute:
		return ""
	case strings.TrimSpace(resp.Text) == "":
		// The template would end the thinking, and the parser would not know that.
		return "the text has not begun"
	case ollama && r.format:
		return "the engine's grammar would restart"
	case ollama || facts.Continues == cluster.ByPrefill:
		return ""
	case facts.Continues != cluster.ByFlag || r.path != dialect.ChatCompletionsRoute:
		return "the engine is not known to continue an assistant message on this endpoint"
	case resp.Thinking != "":
		return "the engine is not known to continue after thinking"
	}
	return ""
}

// canonicalRoute returns Ollama's name of a route. /api/v1/chat is another name of /api/chat.
func canonicalRoute(path string) string {
	if rest, ok := strings.CutPrefix(path, "/api/v1/"); ok {
		return "/api/" + rest
	}
	return path
}
