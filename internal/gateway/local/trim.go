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
	usual := v.model.Default
	v.e.mu.Unlock()
	gainsRoom := usual > 0 && plan.Tokens > usual
	mayTrim := gainsRoom && !v.unloadsAtOnce && v.need.Freedom == window.MayGrow
	if !mayTrim || v.forbidsTruncation() {
		return nil
	}
	c := readConversation(v.Request.Path, v.text(), v.tokens)
	gap, helps := c.blockToDrop(plan.Tokens)
	if !helps {
		return nil
	}
	if v.mustLoad(plan) {
		return v.load(plan)
	}
	if err := v.awaitOtherModels(true); err != nil {
		return err
	}
	// Shorten the block until Ollama alone, in its default window, would drop the block's last message too.
	for keptBack := 0; ; keptBack++ {
		last := c.lastBefore(gap.end)
		if last < 0 || keptBack > maxKeptBack {
			return nil
		}
		kept, err := v.fitsWithin(plan, usual, c.without(block{end: last, task: noTask}).Bytes())
		if err != nil {
			return err
		}
		if !kept {
			break
		}
		gap.end = last
	}
	left := c.tokensWithout(gap)
	if left >= plan.Tokens {
		return nil
	}
	v.Body = c.without(gap)
	v.tokens = left
	v.counted = false
	v.trimmed = true
	read, _ := dialect.ReadRequest(v.Request.Path, v.text()) // it was valid before
	shorter := *v.Request
	shorter.PromptBytes = read.Prompt.Bytes
	shorter.Images = read.Prompt.Images
	shorter.ImageBytes = read.Prompt.ImageBytes
	v.Request = &shorter
	v.dropConversion()
	return nil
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
	if v.Request.Path != dialect.ResponsesRoute || semver.Compare("v"+v.to.Engine.Version, "v0.40.16") < 0 {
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
		call, err = native.Convert(v.Request.Path, body, v.show().Model)
	}
	text := rawjson.Pieces{rawjson.Quote(string(body)).Inside()}
	if err == nil {
		text = v.render(plan, call.Route, call.WithImages(inWindow(forRendering(call.Body), plan, true)))
		if text == nil { // if a template refuses the messages, Ollama alone cannot keep them either
			return false, v.ctx.Err()
		}
	}

	// The text goes through the template a second time, which Ollama alone would not count.
	fit, err := v.fit(plan, append(text, padding(plan.Tokens-tokens-templateTokens)))
	return fit != doesNotFit, err
}
