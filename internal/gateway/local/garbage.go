package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A model in a bad state can generate garbage: the same token over and over. This file tests a model for that, and reloads it.

const (
	// No working model continues testPrompt with one repeated token. It has more than 32 tokens, because GPUs process shorter
	// prompts with other kernels than those of real requests.
	testPrompt = `"The children counted the boats: one, two, three, four, five, six, seven, eight, nine, ten, eleven, twelve, ` +
		`thirteen, fourteen, fifteen, sixteen, seventeen, eighteen,"`
	// testTokens is below the repeat limit of every Ollama, so that the response ends in the same way in all of them.
	testTokens = "24"
)

// TestOutput sends the main engine a test prompt, and reports whether the response is garbage. A loaded model keeps its window, its
// options and its keep-alive. With mayLoad, an empty engine loads the model for this prompt only.
func (e *Engines) TestOutput(ctx context.Context, model string, mayLoad bool) (isGarbage bool, err error) {
	// A model that is about to be unloaded is still listed for a moment.
	e.refresh(ctx)
	if l, _ := e.main().RunnerOf(model); time.Until(l.ExpiresAt) < residency.IdleLag {
		periodic.Sleep(ctx, 2*residency.IdleLag)
		e.refresh(ctx)
	}

	t := e.main()
	held, _ := t.Model(model)
	if !t.Serves() || !t.Engine.Can().Stores || !runsHere(model, held) {
		return false, errors.New("the model does not run in an Ollama that serves requests")
	}
	own := ownCall{model: model, options: e.status(keyOf(held)).Options}
	fields, err := e.testFields(t, own, mayLoad)
	if err != nil {
		return false, err
	}

	records, err := e.askOwn(ctx, dialect.GenerateRoute, own, fields...)
	e.refresh(ctx)
	if err != nil {
		return false, err
	}
	return judgeOutput(records)
}

// testFields returns the body of the test prompt, or why it must not be sent now.
func (e *Engines) testFields(t cluster.Target, own ownCall, mayLoad bool) ([]rawjson.Field, error) {
	held, _ := t.Model(own.model)
	_, isLoaded := t.RunnerOf(own.model)

	// Only a load into an empty engine is sure to evict nothing.
	loadIsHarmless := mayLoad && len(t.Loaded) == 0
	if !isLoaded && !loadIsHarmless {
		return nil, errors.New("the model is not loaded")
	}

	// The options of another program are unknown, and a prompt without them would reload the model.
	runner := e.status(keyOf(held))
	otherProgramWasLast := runner.Calls == 0 && runner.PromptedAt.After(runner.EndedAt)
	if isLoaded && otherProgramWasLast {
		return nil, errors.New("another program was the last to use the model")
	}

	options := own.object().Get("options")
	if options == nil {
		options = rawjson.Value("{}")
	}
	sampling := rawjson.With(options, field("num_predict", testTokens), field("temperature", "0"))
	fields := []rawjson.Field{{Name: "options", Value: sampling}}
	if tokens := windowToKeep(t, own.model); tokens != 0 {
		fields = optionsField(sampling.Bytes(), tokens)
	}

	if !isLoaded {
		fields = append(fields, field("keep_alive", "0"))
	}

	// A raw prompt bypasses the model's template and its parser, which might hold the tokens back.
	return append(fields, field("prompt", testPrompt), field("raw", "true"), field("stream", "true")), nil
}

// judgeOutput reports whether the stream of a test prompt is garbage.
func judgeOutput(records []byte) (isGarbage bool, err error) {
	var tokens, repeats int
	var last string
	for line := range bytes.Lines(records) {
		record := gjson.ParseBytes(line)
		if record.Get("done").Bool() {
			return cluster.IsGarbage(tokens, repeats, record.Get("done_reason").Str), nil
		}

		token := record.Get("thinking").Str + record.Get("response").Str
		if token != last {
			last = token
			repeats = 0
		}
		tokens++
		repeats++
	}
	return false, errors.New("the response broke off")
}

// ReloadUnlessOwners unloads a model that the cluster has loaded, and loads it again with its options and keep-alive. The
// owner's model is left alone, because a GPU in a bad state may fail to load it again.
func (e *Engines) ReloadUnlessOwners(ctx context.Context, model string) error {
	held, _ := e.main().Model(model)
	l, whyKept := e.recheck(ctx, keyOf(held))
	if whyKept != "" {
		return fmt.Errorf("%s %s", l.Name, whyKept)
	}
	if isLoaded := l.Name != ""; !isLoaded {
		return nil
	}

	return e.reload(ctx, e.callLike(l), KeepAliveOf(l, time.Now()))
}
