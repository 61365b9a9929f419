package cluster

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// templateTokens is the allowance for what a model's template puts around a prompt. The JSON around each message covers the rest.
	templateTokens = 128
	// imageTokens is the allowance for an image. An Ollama assumes 768 tokens per image when it drops messages, and the engine refuses
	// the prompt if the image turns out larger.
	imageTokens = 1024
	// UsualContext is assumed for an engine that does not report its context window, in tokens. It is the smallest default of an Ollama.
	UsualContext = 4096
	// LeastContext is the number of tokens that is assumed to fit into any context window.
	LeastContext = 512
)

// Overlong is what a request's earlier attempts have shown of a prompt that did not fit a context window.
type Overlong struct {
	// TooSmallWindow is a number of tokens that the prompt is known to exceed, or 0.
	TooSmallWindow int
	Refusals       []WindowRefusal
	// HadRescue says that a node has already been asked to make room for a larger window.
	HadRescue bool
}

// WindowRefusal says that an engine has refused a prompt for its length.
type WindowRefusal struct {
	Engine EngineID
	Window int // 0 if the engine has not told it
}

// NoteRefusal records that an engine has refused a prompt of at least so many tokens. It changes no copy of o.
func (o *Overlong) NoteRefusal(r WindowRefusal, tokens int) {
	o.TooSmallWindow = max(o.TooSmallWindow, tokens)
	o.Refusals = append([]WindowRefusal{r}, o.Refusals...)
}

// RefusedBy returns the window in which an engine has last refused the prompt.
func (o *Overlong) RefusedBy(id EngineID) (window int, hasRefused bool) {
	for _, r := range o.Refusals {
		if r.Engine == id {
			return r.Window, true
		}
	}
	return 0, false
}

// TextBytes returns the length of the text that must fit into the context at once.
func (r *Request) TextBytes() int {
	if r.LongestInput > 0 {
		return r.LongestInput
	}
	return r.PromptBytes
}

// Tokens estimates the length of the prompt in tokens, given the bytes per token. No tokenizer produces more than one token per byte.
func (r *Request) Tokens(bytesPerToken float64) int {
	textTokens := int(float64(r.TextBytes()) / bytesPerToken)
	estimate := textTokens + r.Images*imageTokens + templateTokens

	// The prompt is longer than a context window that has proved too small for it.
	tooSmallWindow := r.TooSmallWindow
	return max(estimate, tooSmallWindow+1)
}

// BoundedTokens clamps a number of tokens that another program has reported.
func BoundedTokens(tokens int) int { return min(max(tokens, 0), 1<<30) }

// tooLongPhrases are parts of the errors with which engines refuse a prompt for its length, in lower case. Engines have no common
// status or code for it.
var tooLongPhrases = []string{
	// llama-server
	"exceed_context_size", "exceeds the available context size", "larger than the max context size", "too large to process",
	// vLLM, OpenAI, and Ollama with MLX
	"maximum context length", "maximum model length", "context_length_exceeded",
	// Ollama
	"exceeds the context length", "longer than the context length", "exceeds the remaining context",
	// Ollama on /v1/messages, and with _reserve_tokens
	"prompt is too long", "tokens for generation",
	// SGLang and LM Studio
	"longer than the model's context length", "greater than the context length",
}

// SaysTooLong reports whether an engine's error refuses a prompt for its length.
func SaysTooLong(engineError string) bool {
	text := strings.ToLower(engineError)
	return slices.ContainsFunc(tooLongPhrases, func(part string) bool { return strings.Contains(text, part) })
}

// refusedLengths match the refusals that name both lengths: llama.cpp's, Ollama's on /v1/messages,
// and that of its MLX runner.
var refusedLengths = []*regexp.Regexp{
	regexp.MustCompile(`^request \((\d{1,9}) tokens\) exceeds the available context size \((\d{1,9}) tokens\)`),
	regexp.MustCompile(`^prompt is too long: (\d{1,9}) tokens > (\d{1,9}) maximum`),
	regexp.MustCompile(`^input length \((\d{1,9}) tokens\) exceeds the model's maximum context length \((\d{1,9}) tokens\)`),
}

// LengthsIn returns the tokens of the prompt and of the context window in an engine's refusal, or
// zeros. The message must begin with the refusal, because other errors may quote a client's text.
// For a prompt that exactly fills the window, /v1/messages reports a window of one token less.
func LengthsIn(engineError string) (prompt, context int) {
	for _, refusal := range refusedLengths {
		if found := refusal.FindStringSubmatch(engineError); found != nil {
			// Atoi cannot fail, because both groups have at most nine digits.
			prompt, _ = strconv.Atoi(found[1])
			context, _ = strconv.Atoi(found[2])
			return prompt, context
		}
	}
	return 0, 0
}
