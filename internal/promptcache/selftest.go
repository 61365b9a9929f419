package promptcache

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

const (
	trialPath   = "/internal/prompt-trial" // POST a trialOrder
	trialTokens = 128
)

type trialOrder struct {
	Engine string `json:"engine"`
	Model  string `json:"model"`
}

type trialResult struct {
	Tokens  int    `json:"tokens"`
	Skipped string `json:"skipped,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// Trial has an engine of any node save a KV cache of a loaded model and restore it, whether or not that saves time. It leaves no
// file behind. It returns the number of restored tokens, or why nothing was tried.
func (k *Keeper) Trial(ctx context.Context, id cluster.EngineID, model string) (tokens int, skipped string, err error) {
	order := trialOrder{id.Name, model}
	var result trialResult
	if id.Node == k.deps.Self {
		result = k.ownTrial(ctx, order)
	} else {
		err = k.deps.Peers.Call(ctx, id.Node, http.MethodPost, trialPath, order, &result)
	}

	switch {
	case errors.Is(err, peercall.ErrNoResponse):
		return 0, "", err
	case err != nil:
		// A node that knows the route reports its problems in the result, and not as an error.
		return 0, "the node's version of OllamaMax lacks this check; upgrade it", nil
	case result.Problem != "":
		return 0, "", errors.New(result.Problem)
	}
	return result.Tokens, result.Skipped, nil
}

func (k *Keeper) serveTrial(w http.ResponseWriter, r *http.Request) {
	var order trialOrder
	if peercall.Read(w, r, peercall.Small, &order) {
		peercall.Respond(w, k.ownTrial(r.Context(), order), nil)
	}
}

func (k *Keeper) ownTrial(ctx context.Context, order trialOrder) trialResult {
	var cache *modelCache
	if target, found := k.deps.View().SelfNode().Target(order.Engine); found {
		cache = k.modelCacheOf(target, order.Model)
	}

	switch {
	case cache == nil:
		return trialResult{Skipped: "the engine does not save this model's KV cache; see `ollamamax cache`"}
	case len(k.store.all()) >= maxFiles || k.store.usedToday() >= 1:
		return trialResult{Skipped: "the KV cache has reached its limit of files or of daily writes"}
	case k.deps.Busy(cache.engine) > 0:
		return trialResult{Skipped: "the engine is busy"}
	}

	// The caller cannot cancel the work, because the runner would write its file after this function has deleted it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), workTimeout)
	defer cancel()
	tokens, err := k.saveAndRestore(ctx, cache)
	switch {
	case errors.Is(err, errInUse):
		return trialResult{Skipped: "the engine is busy"}
	case err != nil:
		return trialResult{Problem: err.Error()}
	}
	return trialResult{Tokens: tokens}
}

// saveAndRestore saves a small KV cache, checks that this node can read the file, restores it, and deletes it.
func (k *Keeper) saveAndRestore(ctx context.Context, cache *modelCache) (tokens int, err error) {
	// The size is given as 0, so that the store deletes no conversation to make room.
	f := &File{ID: strings.ToLower(rand.Text())}
	if err := k.store.beginWrite(ctx, f.ID, 0); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, k.store.discard(f.ID, f.Size)) }()

	r, err := k.saveTrial(ctx, cache, f)
	if err != nil {
		return 0, fmt.Errorf("save: %w", err)
	}

	file, err := k.store.open(f.ID)
	if err != nil {
		return 0, fmt.Errorf("open the saved file: %w", err)
	}
	defer file.Close()
	if size, err := io.Copy(io.Discard, file); err != nil || size != f.Size {
		return 0, errors.Join(fmt.Errorf("read %d of the saved file's %d bytes", size, f.Size), err)
	}

	if _, err := k.restoreIntoSlot(ctx, cache, r, f); err != nil {
		return 0, fmt.Errorf("restore: %w", err)
	}
	return f.Tokens, nil
}

// saveTrial has the model's runner process some tokens and save them. It sets the tokens and the size in f.
func (k *Keeper) saveTrial(ctx context.Context, cache *modelCache, f *File) (Runner, error) {
	if err := cache.lock(ctx); err != nil {
		return nil, err
	}
	defer cache.unlock()

	r, err := k.findRunner(ctx, cache, false)
	if err != nil {
		return nil, err
	}

	// Every vocabulary has the tokens from firstToken on.
	const firstToken = 32
	tokens := make([]int32, trialTokens)
	for i := range tokens {
		tokens[i] = int32(firstToken + i)
	}
	slot, err := r.Read(ctx, tokens)
	if err != nil {
		return nil, err
	}

	// A request that has arrived meanwhile may have taken the slot.
	if k.deps.Busy(cache.engine) > 0 {
		return nil, errInUse
	}

	saved, err := r.Save(ctx, slot, k.store.name(f.ID))
	f.Tokens = saved.Tokens
	f.Size = saved.Size
	if err == nil && f.Tokens < trialTokens {
		err = fmt.Errorf("the engine saved %d of %d tokens", f.Tokens, trialTokens)
	}
	return r, err
}
