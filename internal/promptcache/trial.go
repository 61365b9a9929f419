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
	case err != nil: // a node that has the route responds with a result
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
	var s *modelCache
	if t, found := k.deps.View().SelfNode().Target(order.Engine); found {
		s = k.modelCacheOf(t, order.Model)
	}
	switch {
	case s == nil:
		return trialResult{Skipped: "the engine does not save this model's KV cache; see `ollamamax cache`"}
	case len(k.store.all()) >= maxFiles, k.store.usedToday() >= 1:
		return trialResult{Skipped: "the KV cache has reached its limit of files or of daily writes"}
	case k.deps.Busy(s.engine) > 0:
		return trialResult{Skipped: "the engine is busy"}
	}
	// The caller cannot cancel the work, because the runner would write its file after this function has deleted it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), workTimeout)
	defer cancel()
	tokens, err := k.saveAndRestore(ctx, s)
	switch {
	case errors.Is(err, errInUse):
		return trialResult{Skipped: "the engine is busy"}
	case err != nil:
		return trialResult{Problem: err.Error()}
	}
	return trialResult{Tokens: tokens}
}

func (k *Keeper) saveAndRestore(ctx context.Context, s *modelCache) (tokens int, err error) {
	f := &File{ID: strings.ToLower(rand.Text())}
	if err := k.store.begin(ctx, f.ID, 0); err != nil { // with a size, it might delete conversations to make room
		return 0, err
	}
	defer func() { err = errors.Join(err, k.store.end(f.ID, f.Size, nil, nil)) }()
	r, err := k.saveTrial(ctx, s, f)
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
	if _, err := k.fill(ctx, s, r, f); err != nil {
		return 0, fmt.Errorf("restore: %w", err)
	}
	return f.Tokens, nil
}

// saveTrial has the runner process some tokens and save them.
func (k *Keeper) saveTrial(ctx context.Context, s *modelCache, f *File) (Runner, error) {
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	defer s.unlock()
	r, err := k.findRunner(ctx, s, false)
	if err != nil {
		return nil, err
	}
	const firstToken = 32 // every vocabulary has the tokens from here on
	tokens := make([]int32, trialTokens)
	for i := range tokens {
		tokens[i] = int32(firstToken + i)
	}
	slot, err := r.Read(ctx, tokens)
	if err != nil {
		return nil, err
	}
	if k.deps.Busy(s.engine) > 0 { // that request may have taken the slot
		return nil, errInUse
	}
	f.Tokens, f.Size, err = r.Save(ctx, slot, k.store.name(f.ID))
	if err == nil && f.Tokens < trialTokens {
		err = fmt.Errorf("the engine saved %d of %d tokens", f.Tokens, trialTokens)
	}
	return r, err
}
