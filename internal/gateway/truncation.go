package gateway

import (
	"net/http"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// truncationHeader tells the client that the engine has truncated the prompt. Its value is the context in tokens that was too small.
const truncationHeader = "X-Ollamamax-Cut"

// leastTokens returns a number of tokens that the texts have with any usual tokenizer: one for a word, and one for 16
// letters of a long one.
func leastTokens(texts []rawjson.Escaped) (tokens int) {
	const lettersPerToken = 16
	for _, text := range texts {
		letters := 0
		for i := 0; i < len(text); i++ {
			switch c := text[i]; {
			case c == ' ':
				letters = 0
			case c == '\\':
				i++ // an escape is no letter
			case c|0x20 >= 'a' && c|0x20 <= 'z', c >= '0' && c <= '9', c >= 0xc0: // the last is the first byte of a character
				if letters++; letters%lettersPerToken == 1 {
					tokens++
				}
			}
		}
	}
	return tokens
}

// possibleTruncation describes a prompt that may have been truncated. The token count in the response will tell. The
// zero value means that it was not.
type possibleTruncation struct {
	context     int
	leastTokens int
	bytes       int  // of the prompt, with the schemas of its tools
	unwanted    bool // if the prompt is truncated, the client has not asked for that
	numCtx      int  // the request's own, or 0
}

// noteTruncation records what is known about the prompt of the response that the client gets.
func (x *exchange) noteTruncation(req *request, a *attempt) {
	if a.resp.StatusCode != http.StatusOK || !a.outcome.MayBeTruncated || a.context == 0 {
		return
	}
	x.truncation.unwanted = !req.has(dialect.Truncation)
	x.truncation.numCtx = req.NumCtx
	if a.truncated {
		x.setTruncation(a.context)
	} else if !req.hasSeveralInputs() { // the count of several texts says nothing about one
		x.truncation.context, x.truncation.leastTokens, x.truncation.bytes = a.context, a.leastTokens, req.PromptBytes
	}
}

// hasSeveralInputs reports whether the request has more than one text to embed.
func (req *request) hasSeveralInputs() bool {
	return req.embeds() && req.PromptBytes-req.LongestInput > len("[ ]")
}

// checkCount detects truncation from the engine's token count of the prompt: the count fills the context window, it is far too small for
// the text, or it is just what an Ollama keeps of a prompt with that many bytes.
func (x *exchange) checkCount(tokens int) {
	d := x.truncation
	if d.context == 0 || tokens <= 0 || x.progress.resumes.Load() > 0 {
		return
	}
	tooFew := d.leastTokens > d.context/2 && tokens < d.leastTokens*3/4
	halved := d.bytes > dialect.BytesPerToken*d.context && isHalved(tokens, d.context)
	if tokens == d.context || tooFew || halved {
		x.setTruncation(d.context)
	}
}

// isHalved tells whether an Ollama keeps so many tokens of a message that is too long: half of the context, and half of num_keep. That is
// 4, and one more if the model begins each text with a token.
func isHalved(tokens, context int) bool {
	return tokens == context-(context-4)/2 || tokens == context-(context-5)/2
}

// setTruncation says in the list of requests that the prompt was truncated, and in the header unless that has been sent.
func (x *exchange) setTruncation(context int) {
	x.progress.truncated.Store(int64(context))
	if x.status == 0 {
		x.w.Header().Set(truncationHeader, strconv.Itoa(context))
	}
}

// reportTruncation tells Deps.NoteTruncation of a finished exchange whose prompt was truncated against the client's will.
func (g *Gateway) reportTruncation(x *exchange) {
	if !x.clientLeft && !x.aborted {
		x.checkCount(int(x.spent.prompt.Load()))
	}
	if context := int(x.progress.truncated.Load()); context > 0 && x.truncation.unwanted && g.deps.NoteTruncation != nil {
		tokens := int(x.spent.bytes.Load() / dialect.BytesPerToken)
		g.deps.NoteTruncation(cluster.CanonicalModel(x.model), tokens, context, x.truncation.numCtx)
	}
}
