package local

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama's /v1 truncates silently, and no route counts tokens. But /api/chat can render a conversation without processing it, and
// drops its first message if it is too long. So the node finds out in two steps whether a prompt fits its context window:
//
//  1. The engine renders the prompt as text.
//  2. The engine renders a conversation that begins with a marker and ends with that text. If the marker survives, the text fits.
//
// That takes none of the engine's slots, and leaves the KV cache alone.

const (
	marker = "§7§"
	// tokensPerImage is what Ollama counts for an image when it truncates.
	tokensPerImage = 768
	// tokensPerText is about what a template adds to each JSON string.
	tokensPerText = 1
	// templateTokens is about what a template adds once, such as its instructions for tools.
	templateTokens = 256
	// copiesToCount is how often a count has the prompt in memory: the text, two bodies with it, and the engine's rendering.
	copiesToCount = 4
	// specialTokens is how many tokens a tokenizer may add to a text.
	specialTokens = 4
	// schemaBytesPerSpace is about how often a template puts a space into the schema of a tool.
	schemaBytesPerSpace = 32
	// maxRendered bounds the engine's response with a rendered prompt, in bytes.
	maxRendered = 2 * maxConverted
)

// checkLength finds out whether a prompt on /v1 fits the plan's window. If it is too long, the result is errAgain, so that the window is
// chosen again. If the answer is uncertain, it clears out.mustFit, because the engine may then truncate the prompt.
func (v *visit) checkLength(plan window.Plan, out *outgoing) error {
	size := max(v.Body.Len()-v.Request.ImageBytes, 0)
	if size > maxConverted {
		return v.noteTooLong(plan, 0, 0)
	}

	giveBack, err := v.Memory.Borrow(int64(copiesToCount * size))
	if err != nil {
		out.mustFit = false
		return nil
	}
	defer giveBack()

	convert := native.Convert
	if v.compacts() {
		convert = native.ConvertSummary
		defer v.dropConversion()
	}
	var text rawjson.Pieces
	call, _ := v.convert(convert)
	if call != nil {
		body := inWindow(forRendering(call.Body), plan, true)
		text = v.render(plan, call.Route, call.WithImages(body))
	}

	// The engine may accept a request that the node cannot convert, so its text is estimated then.
	isExact := text != nil
	if !isExact {
		text = v.roughText()
	}
	out.mustFit = isExact

	// Padding stands in for the images. Twice the window is enough to show that they do not fit.
	windowTokens := cmp.Or(plan.Tokens, v.held.MaxContext)
	imageTokens := min(v.Request.Images*tokensPerImage, 2*windowTokens)
	text = append(text, padding(imageTokens))
	return v.checkText(plan, text, out)
}

// checkText is the second step of checkLength, and has the same results. text is the rendered prompt.
func (v *visit) checkText(plan window.Plan, text rawjson.Pieces, out *outgoing) error {
	// No token is shorter than a byte, so a short text fits for sure.
	if text.Len()+specialTokens < plan.Tokens {
		return nil
	}
	fit, err := v.testFit(plan, text)
	if fit == fits || err != nil {
		return err
	}

	// Only a refusal tells the exact length, so the text is now sent as a real prompt. That may wait long for a slot, and calls for other
	// models must not be held back meanwhile.
	v.releaseOthers()
	body := inWindow(forOneToken(v.behindMarker(text)), plan, true)
	status, reply, err := v.ask(v.request(dialect.ChatRoute, body, plan), maxErrorBytes)
	if err != nil {
		return err
	}

	// If the engine accepts the text, the marker was missing only because the template prints no earlier messages.
	if status == http.StatusOK {
		return nil
	}
	promptTokens, windowTokens := lengthsIn(status, string(reply))
	if promptTokens > 0 || fit == doesNotFit {
		return v.noteTooLong(plan, promptTokens, windowTokens)
	}
	out.mustFit = false
	return nil
}

// checkNumCtx returns errAgain if the plan has a larger window than the client has named, and the prompt does not fit the named one.
// The estimate of its length is not enough for that, because a token can have one byte or ten.
func (v *visit) checkNumCtx(plan window.Plan) error {
	named := v.need.NumCtx
	getsMore := named > 0 && plan.Tokens > named
	if !getsMore || v.boundFromSize() < named {
		return nil
	}

	// A prompt that cannot be counted runs in the named window too.
	if !v.fitsNumCtx(plan) {
		v.need.Prompt = max(v.need.Prompt, named)
		return errAgain
	}
	return nil
}

// fitsNumCtx reports whether the prompt fits the window that its client has named. It is counted in the plan's larger window, of which
// padding takes the rest.
func (v *visit) fitsNumCtx(plan window.Plan) bool {
	giveBack, err := v.Memory.Borrow(int64(copiesToCount * v.Body.Len()))
	if err != nil {
		return false
	}
	defer giveBack()

	v.e.tell(residency.Prepares{Call: v.call})
	text := v.render(plan, v.Request.Path, inWindow(forRendering(v.text()), plan, true))
	if text == nil {
		return false
	}

	text = append(text, padding(plan.Tokens-v.need.NumCtx+v.Request.Images*tokensPerImage))
	fit, _ := v.testFit(plan, text)
	return fit == fits
}

// forOneToken returns a body that generates next to nothing, and leaves the model loaded.
func forOneToken(body []byte) []byte {
	return rawjson.With(body, field("options", `{"num_predict":1}`), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// forRendering returns a body for which the engine only renders the prompt.
func forRendering(body []byte) []byte {
	return rawjson.With(body, field("_debug_render_only", "true"), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// render returns the prompt as the engine renders it, escaped for JSON. It returns nil after an error.
func (v *visit) render(plan window.Plan, route string, body rawjson.Pieces) rawjson.Pieces {
	_, reply, _ := v.ask(v.request(route, body, plan), maxRendered)
	rendered := gjson.GetBytes(reply, "_debug_info.rendered_template")
	if rendered.Str == "" {
		return nil
	}

	// llama.cpp refuses a text that has its placeholder for an image but no image, so the placeholder is altered.
	text := rawjson.Value(rendered.Raw).Inside()
	return rawjson.Pieces{bytes.ReplaceAll(text, []byte("_media_"), []byte("_image_"))}
}

// fit says whether a text fits a context window.
type fit uint8

const (
	fitIsUnknown fit = iota
	fits
	doesNotFit
)

// testFit reports whether the engine renders a text without dropping the marker.
func (v *visit) testFit(plan window.Plan, text rawjson.Pieces) (fit, error) {
	body := forRendering(v.behindMarker(text))
	request := v.request(dialect.ChatRoute, inWindow(body, plan, false), plan)
	status, reply, err := v.ask(request, maxRendered)

	switch {
	case status != http.StatusOK:
		return fitIsUnknown, err
	case bytes.Count(reply, []byte(marker)) == bytes.Count(body, []byte(marker)):
		return fits, err
	}
	return doesNotFit, err
}

// behindMarker returns a conversation that begins with the marker and ends with a text. It has a system message, because Ollama would
// otherwise add the model's own, which the text already includes.
func (v *visit) behindMarker(text rawjson.Pieces) []byte {
	const before = `[{"role":"system","content":"."},{"role":"user","content":"` + marker + `"},` +
		`{"role":"assistant","content":"."},{"role":"user","content":"`
	messages := slices.Concat(rawjson.Literal(before), text, rawjson.Literal(`"}]`))
	fields := append(v.runnerFields(), rawjson.Field{Name: "messages", Value: messages})
	return bodyFor(v.Request.Model, fields...).Bytes()
}

// padding returns a text of at least so many tokens.
func padding(tokens int) []byte {
	const token = " a"
	repeats := min(max(tokens, 0), maxConverted/len(token))
	return bytes.Repeat([]byte(token), repeats)
}

// roughText returns all text of the request, escaped for JSON. It needs no conversion, but is only an estimate.
func (v *visit) roughText() rawjson.Pieces {
	// The body has been read before, so it is valid.
	fields, _ := dialect.ReadRequest(v.Request.Path, v.text())
	text := escapeJSON(fields.Get("tools"))
	extraTokens := templateTokens + max(v.overheadTokens, 0) + len(text)/schemaBytesPerSpace

	// Everything but the images is copied. That includes the keys and numbers between the strings, because a tool call has them.
	for _, name := range []string{"system", "instructions", "prompt", "suffix", "messages", "input"} {
		rest := fields.Get(name)
		values := rest.Strings(func(key rawjson.Escaped, value rawjson.Value) {
			at := rawjson.Offset(rest, value)
			text = append(text, escapeJSON(rest[:at])...)
			rest = rest[at+len(value):]
			if v.Request.Images == 0 || !isImage(key, value) {
				text = append(text, value.Inside()...)
			}
		})
		text = append(text, escapeJSON(rest)...)
		extraTokens += tokensPerText * values
	}

	return rawjson.Pieces{text, padding(extraTokens)}
}

// escapeJSON returns a text as it would stand between the quotes of a JSON string.
func escapeJSON(text []byte) []byte {
	return rawjson.Quote(string(text)).Inside()
}

// isImage reports whether a JSON string holds an image or audio. Unlike text, their encodings have no spaces.
func isImage(key rawjson.Escaped, value rawjson.Value) bool {
	isMediaKey := slices.ContainsFunc([]string{"images", "url", "image_url", "data"}, key.Is)
	return isMediaKey && bytes.IndexByte(value, ' ') < 0
}
