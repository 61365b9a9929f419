package local

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// This file serves a request for reranking with an Ollama that lacks the route. It becomes several ordinary calls: for the embeddings of a
// scoring copy, or for logprobs. Package rerank has the methods.

const (
	// pairsPerCall bounds the memory of one call, and the work that goes on after a client has left.
	pairsPerCall = 64
	// maxScoresBytes bounds the response to one call.
	maxScoresBytes = 4 << 20
	// maxProbes and descriptionTimeout bound the wait for a model's description. A probe gives Ollama's /api/show at most a second.
	maxProbes          = 20
	descriptionTimeout = 20 * time.Second
)

const errUndescribed = rerank.Unavailable("Ollama has not described it: try again in a minute, or run `ollama show` on it to see why")

// reranking is the state of one such request.
type reranking struct {
	Call
	e      *Engines
	ctx    context.Context
	target cluster.Target
	held   cluster.Model
	asked  *rerank.Request
	model  rerank.Runnable
	tokens int
	holds  bool // the model is kept loaded only until the last call; see hold
}

// rerank serves a call on a route that the node emulates. Its error says only that the engine has not responded.
func (e *Engines) rerank(to cluster.Target, c Call) (*http.Response, Report, error) {
	r := &reranking{Call: c, e: e, ctx: c.HTTP.Context(), target: to}
	body, err := r.serve()
	if err == nil {
		resp := jsonResponse(http.StatusOK, string(body))
		resp.Header.Set(rerank.TokensHeader, strconv.Itoa(r.tokens))
		return resp, Report{}, nil
	}

	failed, isResponse := errors.AsType[statusError](err)
	cannotRerank := fmt.Sprintf("model '%s' cannot rerank, because %v", c.Request.Model, err)
	switch {
	case is[rerank.Unsupported](err):
		failed = statusError{http.StatusBadRequest, cannotRerank}
	case is[rerank.Unavailable](err):
		failed = statusError{http.StatusNotImplemented, cannotRerank}
	case !isResponse:
		return nil, Report{}, err
	}
	return failed.response(c.Request.Path, ""), Report{}, nil
}

func is[E error](err error) bool {
	_, found := errors.AsType[E](err)
	return found
}

func (r *reranking) serve() (body []byte, err error) {
	r.asked, err = rerank.Read(r.Request.Path, r.text())
	if err != nil {
		return nil, statusError{http.StatusBadRequest, err.Error()}
	}
	if err := r.findModel(); err != nil {
		return nil, err
	}

	if r.Fields.Has(dialect.NoKeepAlive) {
		r.hold()
	}
	defer r.release()

	scores := rerank.Scores{Model: r.Request.Model}
	if len(r.asked.Documents) > 0 {
		scores.Values, err = r.scoreAll()
	}
	if err != nil {
		return nil, err
	}
	scores.Tokens = r.tokens
	return r.asked.Response(r.HTTP.Header.Get("X-Request-Id"), scores), nil
}

// findModel sets r.held.
func (r *reranking) findModel() error {
	r.held, _ = r.e.main().Model(r.Request.Key())
	if r.held.Reranker == "" {
		r.awaitDescription()
	}

	switch {
	case cluster.CloudModel(r.Request.Model):
		return statusError{http.StatusNotFound, "Ollama's cloud models do not support " + r.Request.Path}
	case r.held.Name == "":
		return statusError{http.StatusNotFound, "model '" + r.Request.Model + "' not found"}
	case isUndescribed(r.held):
		return errUndescribed
	case r.held.Reranker == "":
		return rerank.NoReranker
	}
	return nil
}

// awaitDescription updates r.held. The model may have been pulled a moment ago, and a probe describes only as many models as it has time for.
func (r *reranking) awaitDescription() {
	ctx, cancel := context.WithTimeout(r.ctx, descriptionTimeout)
	defer cancel()

	for range maxProbes {
		r.e.refresh(ctx)
		r.held, _ = r.e.main().Model(r.Request.Key())
		if ctx.Err() != nil || !isUndescribed(r.held) {
			return
		}
	}
}

// isUndescribed reports whether Ollama lists a model with a GGUF file, and has not yet said what is in that file.
func isUndescribed(m cluster.Model) bool {
	hasGGUF := m.Name != "" && !m.MLX() && m.RemoteHost() == ""
	return hasGGUF && m.Blob == "" && m.Reranker == ""
}

// scoreAll returns the scores of all documents.
func (r *reranking) scoreAll() ([]float64, error) {
	if rerank.Method(r.held.Reranker) == rerank.ByLogprobs {
		r.model = rerank.Runnable{Name: r.held.Name, Scorer: rerank.LogprobScorer()}
		return r.scoreEach(r.byLogprobs, 1)
	}

	// Ollama prunes the copy when it starts, so a second try makes it again.
	for isFirstTry := true; ; isFirstTry = false {
		var err error
		if r.model, err = r.e.deps.ScoringCopies.Of(r.ctx, r.held); err != nil {
			return nil, err
		}

		scores, err := r.scoreEach(r.byEmbeddings, pairsPerCall)
		failed, _ := errors.AsType[statusError](err)
		if failed.status == http.StatusNotFound || failed.status >= http.StatusInternalServerError {
			r.e.deps.ScoringCopies.Doubt(r.model.Name)
		}
		if failed.status != http.StatusNotFound || !isFirstTry {
			return scores, err
		}
	}
}

// scoreFunc returns a score for each input. If truncates is false, an input that is too long is an error.
type scoreFunc func(inputs []string, truncates bool) ([]float64, error)

// scoreEach sends the pairs in calls of at most so many. One that is not safe goes alone, because a refusal does not say which it means.
func (r *reranking) scoreEach(score scoreFunc, perCall int) ([]float64, error) {
	var scores []float64
	for pairs := range slices.Chunk(r.model.Scorer.Pairs(r.asked), perCall) {
		for len(pairs) > 0 {
			var inputs []string
			for len(inputs) < len(pairs) && pairs[len(inputs)].IsSafe() {
				inputs = append(inputs, pairs[len(inputs)].Input())
			}

			var more []float64
			var err error
			if len(inputs) > 0 {
				more, err = score(inputs, true)
			} else {
				more, err = shortenUntilItFits(score, pairs[0])
			}
			if err != nil {
				return nil, err
			}
			scores = append(scores, more...)
			pairs = pairs[len(more):]
		}
	}
	return scores, nil
}

func shortenUntilItFits(score scoreFunc, pair rerank.Pair) ([]float64, error) {
	for {
		scores, err := score([]string{pair.Input()}, false)
		if err == nil || !cluster.SaysTooLong(err.Error()) {
			return scores, err
		}

		shorter, isShorter := pair.Shortened()
		if !isShorter {
			return nil, rerank.Unsupported("its context window is too small for its own prompt")
		}
		pair = shorter
	}
}

func (r *reranking) byEmbeddings(inputs []string, truncates bool) ([]float64, error) {
	// Strings always marshal.
	list, _ := json.Marshal(inputs)
	var got struct {
		Embeddings [][]float64 `json:"embeddings"`
		Tokens     int         `json:"prompt_eval_count"`
	}
	err := r.ask(dialect.EmbedRoute, &got, field("input", string(list)), field("truncate", strconv.FormatBool(truncates)),
		copyOptions(r.model, r.held))
	if err != nil {
		return nil, err
	}
	if len(got.Embeddings) != len(inputs) {
		return nil, rerank.Unavailable(fmt.Sprintf("the engine returned %d results for %d documents", len(got.Embeddings), len(inputs)))
	}

	r.tokens += got.Tokens
	scores := make([]float64, len(inputs))
	for i, embedding := range got.Embeddings {
		if scores[i], err = r.model.Scorer.Score(embedding); err != nil {
			return nil, err
		}
	}
	return scores, nil
}

// byLogprobs scores one input, which is never truncated.
func (r *reranking) byLogprobs(inputs []string, _ bool) ([]float64, error) {
	var got struct {
		Logprobs []struct {
			Top []rerank.Logprob `json:"top_logprobs"`
		} `json:"logprobs"`
		Tokens int `json:"prompt_eval_count"`
	}
	options := fmt.Sprintf(`{"num_ctx":%d,"num_predict":1,"temperature":0}`, r.model.Scorer.Window)
	err := r.ask(dialect.GenerateRoute, &got, field("prompt", string(rawjson.Quote(inputs[0]))), field("raw", "true"),
		field("truncate", "false"), field("logprobs", "true"), field("top_logprobs", "20"), field("options", options))
	if err != nil {
		return nil, err
	}

	r.tokens += got.Tokens
	var top []rerank.Logprob
	if len(got.Logprobs) > 0 {
		top = got.Logprobs[0].Top
	}
	score, err := rerank.ScoreOfLogprobs(top)
	return []float64{score}, err
}

// ask sends one call for the model, and decodes its response.
func (r *reranking) ask(route string, into any, fields ...rawjson.Field) error {
	if r.asked.KeepAlive != nil {
		fields = append(fields, field("keep_alive", string(r.asked.KeepAlive)))
	}
	c, err := r.Call.instead(route, bodyFor(r.model.Name, fields...))
	if err != nil {
		return statusError{http.StatusBadRequest, err.Error()}
	}

	resp, _, err := r.e.visit(r.target, c)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxScoresBytes))
	if err != nil {
		return err
	}

	// The first call goes without a hold, because only such a load shows whether OLLAMA_KEEP_ALIVE is still 0.
	if r.asked.KeepAlive == nil && r.isUnloadedAtOnce() {
		r.hold()
	}

	if resp.StatusCode != http.StatusOK {
		message := renaming(r.model.Name, r.held.Name)(dialect.ErrorMessage(resp.StatusCode, text))
		return statusError{resp.StatusCode, cmp.Or(message, resp.Status)}
	}
	if err := json.Unmarshal(text, into); err != nil {
		return rerank.Unavailable("the engine's response cannot be read: " + err.Error())
	}
	return nil
}
