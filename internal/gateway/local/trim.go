package local

import (
	"golang.org/x/mod/semver"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama drops as few messages as it must. The beginning of a conversation that is too long thus changes with every turn, and the
// whole prompt is processed again. The node drops blocks of about a quarter of the window instead. Their borders are counted from
// the conversation's start, so every turn and every node finds the same ones.

// maxKeptBack is the most messages by which a block is shortened, because Ollama alone would keep them.
const maxKeptBack = 4

// trim drops the oldest messages of a prompt that is too long for the plan's window. If it cannot keep all that Ollama alone would,
// it leaves the truncation to the engine.
func (v *visit) trim(plan window.Plan) error {
	v.e.mu.Lock()
	defaultTokens := v.model.Default
	v.e.mu.Unlock()

	gainsRoom := defaultTokens > 0 && plan.Tokens > defaultTokens
	mayTrim := gainsRoom && !v.unloadsAtOnce && v.need.Freedom == window.MayGrow
	if !mayTrim || v.forbidsTruncation() {
		return nil
	}

	c := readConversation(v.Request.Path, v.text(), v.tokens)
	toDrop, helps := c.blockToDrop(plan.Tokens)
	if !helps {
		return nil
	}

	// The engine has to render parts of the conversation now, for which the model must be loaded. After a load, the call starts over.
	if v.mustLoad() {
		return v.load(plan)
	}

	// Shorten the block until Ollama alone, in its default window, would drop the block's last message too.
	for keptBack := 0; ; keptBack++ {
		last := c.lastBefore(toDrop.end)
		if last < 0 || keptBack > maxKeptBack {
			return nil
		}

		fromLastOn := c.without(block{end: last, task: noTask}).Bytes()
		ollamaKeepsLast, err := v.fitsWithin(plan, defaultTokens, fromLastOn)
		if err != nil {
			return err
		}
		if !ollamaKeepsLast {
			break
		}
		toDrop.end = last
	}

	if tokensLeft := c.tokensWithout(toDrop); tokensLeft < plan.Tokens {
		v.useTrimmedBody(c.without(toDrop), tokensLeft)
	}
	return nil
}

// useTrimmedBody replaces the call's body by a shorter one, and updates all that was derived from it.
func (v *visit) useTrimmedBody(body rawjson.Pieces, estimatedTokens int) {
	v.Body = body
	v.tokens = estimatedTokens
	v.counted = false
	v.trimmed = true

	// The body was valid before, and has only lost whole messages.
	fields, _ := dialect.ReadRequest(v.Request.Path, v.text())
	shorter := *v.Request
	shorter.PromptBytes = fields.Prompt.Bytes
	shorter.Images = fields.Prompt.Images
	shorter.ImageBytes = fields.Prompt.ImageBytes
	v.Request = &shorter
	v.dropConversion()
}

// forbidsTruncation reports whether the client wants an error for a prompt that is too long.
func (v *visit) forbidsTruncation() bool {
	if v.Request.Path != dialect.ResponsesRoute {
		return v.Fields.Has(dialect.NoTruncation) && v.Length.IfTooLong != Truncate
	}
	return v.object().Get("truncation").Inside().Is("disabled") || v.engineRefuses()
}

// engineRefuses reports whether Ollama refuses a long prompt on the call's route of /v1, instead of truncating it.
func (v *visit) engineRefuses() bool {
	const refusesSince = "v0.40.16"
	if v.Request.Path != dialect.ResponsesRoute || semver.Compare("v"+v.target.Engine.Version, refusesSince) < 0 {
		return false
	}
	return !v.object().Get("truncation").Inside().Is("auto")
}

// fitsWithin reports whether a body of the call's route would fit a smaller window than the loaded one. In doubt, it returns true.
func (v *visit) fitsWithin(plan window.Plan, tokens int, body []byte) (bool, error) {
	giveBack, err := v.borrowToConvert(body, len(body))
	if err != nil {
		return true, nil
	}
	defer giveBack()

	call := &native.Call{Route: v.Request.Path, Body: body}
	if !v.isNative() {
		call, err = native.Convert(v.Request.Path, body, v.details().Model)
	}

	// If the body cannot be converted, its JSON stands in for the rendered prompt.
	text := rawjson.Pieces{escapeJSON(body)}
	if err == nil {
		renderBody := inWindow(forRendering(call.Body), plan, true)
		text = v.render(plan, call.Route, call.WithImages(renderBody))
		// If a template refuses the messages, Ollama alone cannot keep them either.
		if text == nil {
			return false, v.ctx.Err()
		}
	}

	// Padding fills the difference between the two windows. It leaves room for the template's own tokens, because the text goes through the
	// template a second time, which Ollama alone would not count.
	text = append(text, padding(plan.Tokens-tokens-templateTokens))
	fit, err := v.testFit(plan, text)
	return fit != doesNotFit, err
}
