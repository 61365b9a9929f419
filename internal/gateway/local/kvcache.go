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
	return v.target.Node.PromptCache != nil && !v.target.IsFallback()
}

// enterCacheQueue lets the prompt cache save the engine's KV caches before the call loads or unloads a model, or overwrites one of them.
// Call leave after the response, unless it is nil.
func (v *visit) enterCacheQueue() (leave func()) {
	// A call that is already admitted must not wait here for one that waits for it.
	if !v.savesCaches() || v.isAdmitted {
		return nil
	}

	if v.unloads() {
		v.saveCaches()
		return nil
	}

	name := v.Request.Key()
	held, _ := v.target.Model(name)
	if !runsHere(name, held) {
		return nil
	}

	prompts := v.e.deps.Prompts
	engine := v.target.ID().Name
	_, loaded := v.target.RunnerOf(name)
	onlyLoads := !loaded && v.lacksPrompt()
	unloadsAfterwards := v.Fields.Has(dialect.NoKeepAlive)
	switch {
	case onlyLoads || unloadsAfterwards:
		return prompts.EnterBeside(v.ctx, engine, name, v.Turn)
	case !v.lacksPrompt() && (v.generates() || dialect.Embeds(v.Request.Path)):
		return prompts.Enter(v.ctx, engine, name, v.Turn)
	case !loaded:
		prompts.MakeWay(v.ctx, engine, name, false)
	}
	return nil
}

// saveCaches saves the KV caches of the call's model, before that is unloaded or reloaded.
func (v *visit) saveCaches() {
	if v.savesCaches() {
		v.e.deps.Prompts.MakeWay(v.ctx, v.target.ID().Name, v.Request.Key(), true)
	}
}

// sendRestored sends the prompt, after its KV cache has been restored where that is possible.
func (v *visit) sendRestored(out outgoing, plan window.Plan) (*http.Response, error) {
	return v.aroundCache(out.Request, plan, func(isRestored bool) (*http.Response, error) { return v.sendWithPrefix(out, plan, isRestored) })
}

// aroundCache lets the prompt cache act before and after send, which sends the request.
func (v *visit) aroundCache(r *http.Request, plan window.Plan, send func(bool) (*http.Response, error)) (resp *http.Response, err error) {
	if v.Turn == nil || !v.savesCaches() {
		return send(false)
	}

	// The hash of the options that the model is loaded with has to cover the context window too.
	numCtx := cluster.RequestOf(r.Context()).NumCtx
	options := v.Request.Runner ^ uint64(numCtx)

	resp, v.report.Restored, err = v.e.deps.Prompts.Around(v.ctx, v.target, cluster.Sending{
		Turn:    v.Turn,
		Options: options,
		Prompt:  send,
		Load:    func() error { return v.loadForCache(plan) },
	})
	return resp, err
}

// loadForCache loads the call's model, so that a KV cache can be restored into it.
func (v *visit) loadForCache(plan window.Plan) error {
	// Only an Ollama loads a model on request.
	if !v.target.Engine.Can().Stores {
		return nil
	}

	request := v.loadRequest(plan, v.keepAliveFields()...)
	status, text, err := v.ask(request, maxErrorBytes)
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("status %d: %.200q", status, text)
	}
	return err
}
