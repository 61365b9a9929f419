package local

import (
	"context"
	"fmt"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Prompts saves and restores the KV caches of long prompts. See promptcache.Keeper.
type Prompts interface {
	// Around sends a long prompt to an engine, and says what it has restored before.
	Around(context.Context, cluster.Target, cluster.Sending) (*http.Response, *cluster.Restored, error)
	// MakeWay saves the KV caches that would be lost, before a request has an engine load or unload a model.
	MakeWay(ctx context.Context, engine, model string, unloads bool)
	// Enter waits for a prompt's turn. Call leave after its response.
	Enter(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func())
	// EnterBeside is Enter for a request that must not take turns with the others for its model.
	EnterBeside(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func())
}

func (v *visit) savesCaches() bool {
	return v.e.deps.Prompts != nil && v.to.Node.PromptCache != nil && !v.to.IsFallback()
}

// enterCacheQueue lets the prompt cache save the engine's conversations before the call loads or unloads a model, or takes their
// slot. leave may be nil.
func (v *visit) enterCacheQueue() (leave func()) {
	if !v.savesCaches() {
		return nil
	}
	prompts := v.e.deps.Prompts
	engine := v.to.ID().Name
	name := v.Request.Key()
	held, _ := v.to.Model(name)
	_, loaded := v.to.RunnerOf(name)
	switch {
	case v.unloads():
		v.saveCaches()
	case cluster.CloudModel(name), held.RemoteHost() != "", held.Spread != "": // the model does not run in this engine
		return nil
	case v.lacksPrompt() && !loaded, v.Fields.Has(dialect.NoKeepAlive):
		return prompts.EnterBeside(v.ctx, engine, name, v.Turn)
	case !v.lacksPrompt() && (v.generates() || dialect.Embeds(v.Request.Path)):
		return prompts.Enter(v.ctx, engine, name, v.Turn)
	case !loaded:
		prompts.MakeWay(v.ctx, engine, name, false)
	}
	return nil
}

// saveCaches comes before the call's model is unloaded or reloaded.
func (v *visit) saveCaches() {
	if v.savesCaches() {
		v.e.deps.Prompts.MakeWay(v.ctx, v.to.ID().Name, v.Request.Key(), true)
	}
}

// sendRestored sends the prompt, after its KV cache has been restored where that is possible.
func (v *visit) sendRestored(out *http.Request, plan window.Plan) (resp *http.Response, err error) {
	if v.Turn == nil || !v.savesCaches() {
		return v.sendPrompt(out)
	}
	resp, v.report.Restored, err = v.e.deps.Prompts.Around(v.ctx, v.to, cluster.Sending{
		Turn:    v.Turn,
		Options: v.Request.Runner ^ uint64(cluster.RequestOf(out.Context()).NumCtx),
		Prompt:  func() (*http.Response, error) { return v.sendPrompt(out) },
		Load: func() error {
			if !v.to.Engine.Can().Stores { // only an Ollama loads a model on request
				return nil
			}
			status, text, err := v.ask(v.loading(plan, v.keepAliveFields()...), maxError)
			if err == nil && status != http.StatusOK {
				err = fmt.Errorf("status %d: %.200q", status, text)
			}
			return err
		},
	})
	return resp, err
}
