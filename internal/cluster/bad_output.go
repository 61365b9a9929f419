package cluster

import (
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Engines have no error code for output that they cannot parse, and use status 500 as for their own failures. Only the message tells the
// two apart.
var (
	badOutput = anyOf(
		// Ollama's parsers, and its check for repetitions
		`tool call`, `function call`, `function name`, `XML syntax error`, `^expected element type`, `^invalid format$`,
		`^failed to parse (XML|JSON)`, `^mismatched arg_key`, `^tool '.*' not found`, `Glimmer (function|call|recipient)`,
		`^(missing|malformed|unterminated) ATEM`, `token repeat limit`, `in call to tool "`, `^expected 'call:'`,
		`^tool ".*" (is not declared|arguments)`, `^required argument "`, `^empty argument name`,
		`DeepSeek V4\.1 (parameter|tool)`, `Inkling2 tool`, `^ripple: `,
		// llama-server, also under Ollama
		`Failed to parse input at pos`, `produced output that does not match`, `Invalid diff: `, `empty grammar stack`,
		// the parser for gpt-oss in vLLM and SGLang
		`unexpected tokens remaining in message header`, `while expecting start token`,
		// the translation of a response
		`^the engine called the tool`, `which this API format cannot represent`,
	)
	// runnerFailure matches the messages that end with the last lines of a dead runner's log.
	runnerFailure = anyOf(dialect.DeadRunner)
	decodingError = anyOf(`^EOF$`, `^invalid character `, `^unexpected end of JSON input$`, `^json: cannot unmarshal `, `^xml: `)
)

func anyOf(patterns ...string) *regexp.Regexp {
	return regexp.MustCompile("(?i)" + strings.Join(patterns, "|"))
}

// maxSearchedError is how many bytes of an error are searched. The rest is usually a quotation.
const maxSearchedError = 1 << 10

// SaysBadOutput reports whether an engine's error rejects what the model generated, such as a malformed tool call.
// Such an engine is healthy, and another one would probably give the same error.
func SaysBadOutput(engineError string) bool {
	text := engineError[:min(len(engineError), maxSearchedError)]
	match := badOutput.FindStringIndex(text)
	if match == nil {
		return false
	}

	// A match after the report of a dead runner is only a line of its log.
	return !runnerFailure.MatchString(text[:match[0]])
}

// SaysUndecodable reports whether an engine's error is a bare error of a JSON or XML decoder. Some of Ollama's parsers return one for a
// malformed tool call, but so does Ollama for a damaged file of a model.
func SaysUndecodable(engineError string) bool { return decodingError.MatchString(engineError) }
