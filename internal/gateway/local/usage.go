package local

import (
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Checkpoints depend on the token counts at the end of a response. A stream of /v1/chat/completions has them only on request, so this file
// asks for them, and hides them from a client that has not.

// TokensTrailer tells the gateway the engine's count of a prompt's tokens, if the client has not asked for it. No client gets it.
const TokensTrailer = "X-Ollamamax-Prompt-Tokens"

// lacksUsage reports whether the response would not have the counts that a checkpoint needs, unless the node asks for them.
func (v *visit) lacksUsage() bool {
	isChatStream := v.Request.Path == dialect.ChatCompletionsRoute && v.Fields.Stream
	return isChatStream && !v.Fields.Has(dialect.StreamUsage) && v.tracksPrompt()
}

// withUsage returns the call's request, which asks for the counts if they are needed.
func (v *visit) withUsage() *http.Request {
	v.addsUsage = v.lacksUsage()
	if !v.addsUsage {
		return v.HTTP
	}
	return v.request(v.Request.Path, rawjson.With(v.object(), field("stream_options", `{"include_usage":true}`)))
}

var usageChunk = regexp.MustCompile(`(?m)^data: \{.*"choices":\[\].*\n\n?`)

// withoutUsage removes the chunk that the client has not asked for.
func withoutUsage(lines string) string {
	if !strings.Contains(lines, `"usage":{`) {
		return lines
	}
	return usageChunk.ReplaceAllString(lines, "")
}

// setTokensTrailer adds TokensTrailer to a response whose visit has ended.
func (v *visit) setTokensTrailer(resp *http.Response) {
	if v.addsUsage && v.tracked != nil && v.report.Fit.Whole {
		resp.Trailer = http.Header{TokensTrailer: {strconv.Itoa(v.tracked.promptTokens)}}
	}
}
