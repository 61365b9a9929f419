package gateway

import (
	"net/http"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// truncationHeader tells the client that the engine has truncated the prompt. Its value is the context window, in tokens.
const truncationHeader = "X-Ollamamax-Cut"

// possibleTruncation describes a prompt that Ollama may have silently truncated. The token count in the response will tell. The
// zero value means that it was not.
type possibleTruncation struct {
	window      int
	leastTokens int
	bytes       int  // of the prompt, with the schemas of its tools
	unwanted    bool // the client has not asked for truncation
	numCtx      int  // the request's own, or 0
}

// noteTruncation records what is known about the prompt of the response that the client gets.
func (x *exchange) noteTruncation(req *request, a *attempt) {
	if !a.outcome.MayBeTruncated || a.window == 0 {
		return
	}

	x.truncation.unwanted = !req.has(dialect.Truncation)
	x.truncation.numCtx = req.NumCtx
	if a.leastTokens >= a.window {
		x.setTruncation(a.window)
		return
	}

	// The total count of several texts would not show whether one of them was truncated.
	if !req.hasSeveralInputs() {
		x.truncation.window = a.window
		x.truncation.leastTokens = a.leastTokens
		x.truncation.bytes = req.PromptBytes
	}
}

// hasSeveralInputs reports whether the request has more than one text to embed.
func (req *request) hasSeveralInputs() bool {
	// A list with a single text exceeds that text only by its brackets.
	return req.embeds() && req.PromptBytes-req.LongestInput > len("[ ]")
}

// detectTruncation detects truncation from the number of prompt tokens that the engine has reported.
func (x *exchange) detectTruncation(tokens int) {
	prompt := x.truncation
	if prompt.window == 0 || tokens <= 0 || x.progress.resumes.Load() > 0 {
		return
	}

	// Ollama truncates in three ways: it cuts a text at the window, drops a chat's oldest messages, or halves a long message.
	fillsWindow := tokens == prompt.window
	farTooFew := prompt.leastTokens > prompt.window/2 && tokens < prompt.leastTokens*3/4
	looksTooLong := prompt.bytes > dialect.BytesPerToken*prompt.window
	halved := looksTooLong && isHalved(tokens, prompt.window)
	if fillsWindow || farTooFew || halved {
		x.setTruncation(prompt.window)
	}
}

// isHalved reports whether tokens is exactly what an Ollama keeps of a message that is too long: the first num_keep tokens, and half of
// the rest of the window. It keeps one token more at the beginning if the model starts each text with a special token.
func isHalved(tokens, window int) bool {
	const numKeep = 4
	kept := func(first int) int { return window - (window-first)/2 }
	return tokens == kept(numKeep) || tokens == kept(numKeep+1)
}

// setTruncation marks the prompt as truncated in the list of requests, and in the response's header. If that has been sent,
// reportTruncation adds a trailer.
func (x *exchange) setTruncation(window int) {
	x.progress.truncated.Store(int64(window))
	if x.status == 0 {
		x.w.Header().Set(truncationHeader, strconv.Itoa(window))
	}
}

// takeTruncation notes a truncation that an entry node reports to `ollamamax connect` in a header or trailer.
func (x *exchange) takeTruncation(from cluster.Target, header http.Header) {
	if !isEntry(from) {
		return
	}
	if window, err := strconv.Atoi(header.Get(truncationHeader)); err == nil {
		x.setTruncation(window)
	}
}

// reportTruncation ends an exchange whose prompt may have been truncated. It tells the client, unless the header has that window, and
// Deps.NoteTruncation, unless the client has asked for it.
func (g *Gateway) reportTruncation(x *exchange) {
	if !x.clientLeft && !x.aborted {
		x.detectTruncation(int(x.spent.prompt.Load()))
	}
	window := int(x.progress.truncated.Load())
	if window <= 0 {
		return
	}

	if header := x.w.Header(); header.Get(truncationHeader) != strconv.Itoa(window) {
		header.Set(http.TrailerPrefix+truncationHeader, strconv.Itoa(window))
	}
	if x.truncation.unwanted && g.deps.NoteTruncation != nil {
		tokens := int(x.spent.bytes.Load() / dialect.BytesPerToken)
		g.deps.NoteTruncation(cluster.CanonicalModel(x.model), tokens, window, x.truncation.numCtx)
	}
}

// reportRefusal tells Deps.NoteTruncation of a prompt that no window holds, and that Ollama refuses instead of truncating it. The client
// then compacts its conversation, and its user does not see why.
func (g *Gateway) reportRefusal(req *request, a *attempt) {
	if local.IsTooLong(a.leastTokens, a.window) && req.ExpectsRefusal && g.deps.NoteTruncation != nil {
		g.deps.NoteTruncation(req.Key(), a.leastTokens, a.window, 0)
	}
}
