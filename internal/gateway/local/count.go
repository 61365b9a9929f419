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
// drops its first message if it is too long. So the node has the prompt's text rendered behind a marker, and looks for the marker.
// That takes no slot, and leaves the KV cache alone.

const (
	marker = "§7§"
	// tokensPerImage is what Ollama counts when it truncates, and tokensPerText about what a template adds to a JSON value.
	tokensPerImage, tokensPerText = 768, 1
	// templateTokens is about what a template adds once, such as its instructions for tools.
	templateTokens = 256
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
	const copies = 4 // the text, two bodies with it, and the engine's rendering
	giveBack, err := v.Memory.Borrow(int64(copies * size))
	if err != nil {
		out.mustFit = false
		return nil
	}
	defer giveBack()
	rough, convert := v.roughText(), native.Convert
	fits, err := v.renders(plan, rough)
	if fits && !v.compacts() || err != nil {
		return err
	}
	if v.compacts() { // Ollama quotes each message as JSON, so the rough text is too short
		convert = native.ConvertSummary
		defer v.dropConversion()
	}
	// Only a refusal has the length. A prompt that fits after all is processed instead, so the exact text gets its chance first.
	counting := v.request(dialect.ChatRoute, inWindow(forOneToken(v.behindMarker(plan, rough)), plan, true), plan)
	if call, _ := v.convert(convert); call != nil {
		if exact := v.exactText(plan, call); exact != nil {
			fits, err = v.renders(plan, exact)
		}
		counting = v.request(call.Route, call.WithImages(inWindow(forOneToken(call.Body), plan, true)), plan)
	}
	if fits || err != nil {
		return err
	}
	status, reply, err := v.ask(counting, maxError)
	if prompt, tokens := lengthsIn(status, string(reply)); prompt > 0 {
		return v.exceeded(plan, prompt, tokens)
	}
	out.mustFit = status == http.StatusOK
	return err
}

// forOneToken returns a body that generates next to nothing, and leaves the model loaded.
func forOneToken(body []byte) []byte {
	return rawjson.With(body, field("options", `{"num_predict":1}`), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// renders reports whether the engine renders a text without dropping the marker.
func (v *visit) renders(plan window.Plan, text rawjson.Pieces) (bool, error) {
	body := v.behindMarker(plan, text, field("_debug_render_only", "true"))
	status, reply, err := v.ask(v.request(dialect.ChatRoute, inWindow(body, plan, false), plan), 2*maxConverted)
	return status == http.StatusOK && bytes.Count(reply, []byte(marker)) == bytes.Count(body, []byte(marker)), err
}

func (v *visit) behindMarker(plan window.Plan, text rawjson.Pieces, more ...rawjson.Field) []byte {
	const before = `[{"role":"user","content":"` + marker + `"},{"role":"assistant","content":"."},{"role":"user","content":"`
	images := padding(min(v.Request.Images*tokensPerImage, 2*cmp.Or(plan.Tokens, v.held.MaxContext)))
	messages := slices.Concat(rawjson.Literal(before), text, rawjson.Pieces{images}, rawjson.Literal(`"}]`))
	return bodyFor(v.Request.Model, append(more, rawjson.Field{Name: "messages", Value: messages})...).Bytes()
}

// padding returns a text of at least so many tokens.
func padding(tokens int) []byte {
	return bytes.Repeat([]byte(" a"), min(max(tokens, 0), maxConverted/2))
}

// roughText returns all text of the request, escaped for JSON. It has rather more tokens than the prompt, and needs no conversion.
func (v *visit) roughText() rawjson.Pieces {
	read, _ := dialect.ReadRequest(v.Request.Path, v.text()) // it was read before
	text := []byte(rawjson.Quote(string(read.Get("tools"))).Inside())
	tokens := templateTokens + max(v.ownTokens, 0) + len(text)/32 // templates put spaces into a schema
	for _, name := range []string{"system", "instructions", "prompt", "suffix", "messages", "input"} {
		rest := read.Get(name) // the keys and numbers between its strings count too, because a tool call has them
		tokens += tokensPerText * rest.Strings(func(key rawjson.Escaped, value rawjson.Value) {
			at := rawjson.Offset(rest, value)
			text, rest = append(text, rawjson.Quote(string(rest[:at])).Inside()...), rest[at+len(value):]
			if v.Request.Images == 0 || !isImage(key, value) {
				text = append(text, value.Inside()...)
			}
		})
		text = append(text, rawjson.Quote(string(rest)).Inside()...)
	}
	return rawjson.Pieces{text, padding(tokens)}
}

// isImage reports whether a string holds an image or a sound. Text has spaces.
func isImage(key rawjson.Escaped, value rawjson.Value) bool {
	return slices.ContainsFunc([]string{"images", "url", "image_url", "data"}, key.Is) && bytes.IndexByte(value, ' ') < 0
}

// exactText returns the prompt as the engine renders it, escaped for JSON; nil after an error.
func (v *visit) exactText(plan window.Plan, call *native.Call) rawjson.Pieces {
	body := rawjson.With(forOneToken(call.Body), field("_debug_render_only", "true")).Bytes()
	_, reply, _ := v.ask(v.request(call.Route, call.WithImages(inWindow(body, plan, true)), plan), 2*maxConverted)
	rendered := gjson.GetBytes(reply, "_debug_info.rendered_template")
	if rendered.Str == "" {
		return nil
	}
	return rawjson.Pieces{rawjson.Quote(rendered.Str).Inside()}
}
