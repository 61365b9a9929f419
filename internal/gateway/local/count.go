package local

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama's /v1 truncates silently, and no route counts tokens. But /api/chat can render a conversation without processing it, and
// drops its first message if it is too long. So the node has the prompt rendered, has that text rendered again behind a marker,
// and looks for the marker. That takes no slot, and leaves the KV cache alone.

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
)

// count finds out whether a prompt on /v1 fits the plan's window. If not, it returns errAgain. If that stays unknown, it
// clears out.mustFit.
func (v *visit) count(plan window.Plan, out *outgoing) error {
	size := max(v.Body.Len()-v.Request.ImageBytes, 0)
	if size > maxConverted {
		return v.exceeded(plan, 0, 0)
	}
	if err := v.awaitOtherModels(true); err != nil {
		return err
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
		text = v.render(plan, call.Route, call.WithImages(inWindow(forRendering(call.Body), plan, true)))
	}
	isExact := text != nil
	if !isExact { // the engine may take what the node cannot convert
		text = v.roughText()
	}
	out.mustFit = isExact
	imageTokens := min(v.Request.Images*tokensPerImage, 2*cmp.Or(plan.Tokens, v.held.MaxContext))
	text = append(text, padding(imageTokens))
	const specialTokens = 4                     // that a tokenizer may add
	if text.Len()+specialTokens < plan.Tokens { // no token is shorter than a byte
		return nil
	}
	fit, err := v.fit(plan, text)
	if fit == fits || err != nil {
		return err
	}

	// Only a refusal tells the exact length, so the text is now sent as a real prompt. That may wait long for a slot.
	v.e.mu.Lock()
	v.releaseOtherModels(arrivesWithin)
	v.e.mu.Unlock()
	body := inWindow(forOneToken(v.behindMarker(text)), plan, true)
	status, reply, err := v.ask(v.request(dialect.ChatRoute, body, plan), maxError)
	prompt, tokens := lengthsIn(status, string(reply))
	switch {
	case err != nil:
		return err
	case status == http.StatusOK: // the template prints no earlier messages
		return nil
	case prompt > 0, fit == doesNotFit:
		return v.exceeded(plan, prompt, tokens)
	}
	out.mustFit = false
	return nil
}

// forOneToken returns a body that generates next to nothing, and leaves the model loaded.
func forOneToken(body []byte) []byte {
	return rawjson.With(body, field("options", `{"num_predict":1}`), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// forRendering returns a body for which the engine only renders the prompt.
func forRendering(body []byte) []byte {
	return rawjson.With(body, field("_debug_render_only", "true"), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// render returns the prompt as the engine renders it, escaped for JSON; nil after an error.
func (v *visit) render(plan window.Plan, route string, body rawjson.Pieces) rawjson.Pieces {
	_, reply, _ := v.ask(v.request(route, body, plan), 2*maxConverted)
	rendered := gjson.GetBytes(reply, "_debug_info.rendered_template")
	if rendered.Str == "" {
		return nil
	}
	// llama.cpp refuses a text that has its marker for a picture, but no picture.
	return rawjson.Pieces{bytes.ReplaceAll(rawjson.Value(rendered.Raw).Inside(), []byte("_media_"), []byte("_image_"))}
}

// fit is what the engine's rendering shows.
type fit uint8

const (
	fitIsUnknown fit = iota
	fits
	doesNotFit
)

// fit tells whether the engine renders a text without dropping the marker.
func (v *visit) fit(plan window.Plan, text rawjson.Pieces) (fit, error) {
	body := forRendering(v.behindMarker(text))
	status, reply, err := v.ask(v.request(dialect.ChatRoute, inWindow(body, plan, false), plan), 2*maxConverted)
	switch {
	case status != http.StatusOK:
		return fitIsUnknown, err
	case bytes.Count(reply, []byte(marker)) == bytes.Count(body, []byte(marker)):
		return fits, err
	}
	return doesNotFit, err
}

// behindMarker returns a conversation that ends with a text. Its system message keeps the model's own from counting twice.
func (v *visit) behindMarker(text rawjson.Pieces) []byte {
	const before = `[{"role":"system","content":"."},{"role":"user","content":"` + marker + `"},` +
		`{"role":"assistant","content":"."},{"role":"user","content":"`
	messages := slices.Concat(rawjson.Literal(before), text, rawjson.Literal(`"}]`))
	return bodyFor(v.Request.Model, append(v.runnerFields(), rawjson.Field{Name: "messages", Value: messages})...).Bytes()
}

// padding returns a text of at least so many tokens.
func padding(tokens int) []byte {
	return bytes.Repeat([]byte(" a"), min(max(tokens, 0), maxConverted/2))
}

// roughText returns all text of the request, escaped for JSON. It needs no conversion, but is only an estimate.
func (v *visit) roughText() rawjson.Pieces {
	read, _ := dialect.ReadRequest(v.Request.Path, v.text()) // it was read before
	text := []byte(rawjson.Quote(string(read.Get("tools"))).Inside())
	tokens := templateTokens + max(v.ownTokens, 0) + len(text)/32 // templates put spaces into a schema
	for _, name := range []string{"system", "instructions", "prompt", "suffix", "messages", "input"} {
		rest := read.Get(name) // the keys and numbers between its strings count too, because a tool call has them
		tokens += tokensPerText * rest.Strings(func(key rawjson.Escaped, value rawjson.Value) {
			at := rawjson.Offset(rest, value)
			text = append(text, rawjson.Quote(string(rest[:at])).Inside()...)
			rest = rest[at+len(value):]
			if v.Request.Images == 0 || !isImage(key, value) {
				text = append(text, value.Inside()...)
			}
		})
		text = append(text, rawjson.Quote(string(rest)).Inside()...)
	}
	return rawjson.Pieces{text, padding(tokens)}
}

// isImage reports whether a JSON string holds an image or audio. Unlike text, their encodings have no spaces.
func isImage(key rawjson.Escaped, value rawjson.Value) bool {
	return slices.ContainsFunc([]string{"images", "url", "image_url", "data"}, key.Is) && bytes.IndexByte(value, ' ') < 0
}
