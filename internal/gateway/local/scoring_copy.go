package local

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	ollama "github.com/ollama/ollama/types/model"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// Ollama runs a reranker's scoring copy in place of the reranker. This file lets everything else know only the model: loads and unloads
// go to the copy, and the list of loaded models has the model's name.

// ScoringCopies are the scoring copies in the main engine.
type ScoringCopies interface {
	// Of returns a model's copy, and makes it if necessary.
	Of(context.Context, cluster.Model) (rerank.Runnable, error)
	// NameOf returns the name of the copy of a cluster.Model.Blob, or "" if none has been made.
	NameOf(blob string) string
	// Doubt makes the next Of check whether the engine still has a copy.
	Doubt(name string)
}

// needsCopy reports whether a model is run as a scoring copy.
func needsCopy(held cluster.Model) bool { return rerank.Method(held.Reranker) == rerank.ByCopy }

// runsAsCopy is needsCopy for any engine. Only the main one has copies.
func runsAsCopy(t cluster.Target, held cluster.Model) bool { return t.IsMain() && needsCopy(held) }

// copyOptions returns the options of every call for a copy. A whole input must fit into one batch. The copy has no Modelfile, so it gets
// the options of the model that it stands for.
func copyOptions(model rerank.Runnable, held cluster.Model) rawjson.Field {
	return field("options", fmt.Sprintf(`{"num_ctx":%d,"num_batch":%[1]d%s}`, model.Scorer.Window, held.OwnLoading))
}

// instead returns a call that takes the place of c. It counts as one for c's model, whichever name its body has.
func (c Call) instead(route string, body rawjson.Pieces) (Call, error) {
	fields, err := dialect.ReadRequest(route, body.Bytes())
	if err != nil {
		return c, err
	}

	r := *c.Request
	r.Path = route
	r.NumCtx = fields.NumCtx
	r.DefaultContext = false
	r.Runner = fields.Runner
	r.MaxTokens = fields.MaxTokens
	r.PromptBytes = fields.Prompt.Bytes

	at := &url.URL{Scheme: c.HTTP.URL.Scheme, Host: c.HTTP.URL.Host, Path: route}
	c.HTTP = post(cluster.WithRequest(c.HTTP.Context(), &r), at, c.HTTP.Header.Clone(), body)
	c.Request = &r
	c.Fields = &fields
	c.Body = body
	c.Length = Length{}
	return c, nil
}

// onlyLoadsReranker reports whether a call does nothing but load a model that runs as a copy.
func (c *Call) onlyLoadsReranker(to cluster.Target) bool {
	held, _ := to.Model(c.Request.Key())
	return runsAsCopy(to, held) && c.lacksPrompt() && !c.unloads()
}

// loadCopy serves such a call. Ollama's runner would crash with most of the models themselves.
func (e *Engines) loadCopy(to cluster.Target, c Call) (*http.Response, Report, error) {
	held, _ := to.Model(c.Request.Key())
	route := c.Request.Path

	// A load is rare, so it can afford to check that Ollama has not pruned the copy.
	e.deps.ScoringCopies.Doubt(e.deps.ScoringCopies.NameOf(held.Blob))
	model, err := e.deps.ScoringCopies.Of(c.HTTP.Context(), held)
	if err != nil {
		if c.own {
			return nil, Report{}, fmt.Errorf("model '%s' cannot be loaded for reranking, because %w", held.Name, err)
		}
		// The client may not want to rerank, so it gets what Ollama alone would do.
		return e.visit(to, c)
	}

	fields := []rawjson.Field{field("input", "[]"), copyOptions(model, held)}
	if c.setsKeepAlive() {
		fields = append(fields, field("keep_alive", string(c.object().Get("keep_alive"))))
	}
	load, err := c.instead(dialect.EmbedRoute, bodyFor(model.Name, fields...))
	if err != nil {
		return nil, Report{}, err
	}

	resp, report, err := e.visit(to, load)
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, report, err
	}
	_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBytes)
	_ = resp.Body.Close()
	return jsonResponse(http.StatusOK, string(translate.Loaded(route, c.Request.Model, false, time.Now()))), report, nil
}

// unloadCopy unloads the copy of a model that is being unloaded. The call itself goes on, because the model may be loaded too.
func (v *visit) unloadCopy() {
	held, _ := v.target.Model(v.Request.Key())
	if !runsAsCopy(v.target, held) || !v.unloads() {
		return
	}

	// An error means that the copy is gone, or else the call itself will meet it.
	if name := v.e.deps.ScoringCopies.NameOf(held.Blob); name != "" {
		at := &url.URL{Scheme: "http", Path: dialect.GenerateRoute}
		_, _, _ = v.ask(post(v.ctx, at, http.Header{}, bodyFor(name, field("keep_alive", "0"))), maxErrorBytes)
	}
}

// renameCopies lists each loaded copy as its model.
func (e *Engines) renameCopies(self *cluster.Node) {
	for _, held := range self.Models {
		if !needsCopy(held) {
			continue
		}

		name := e.deps.ScoringCopies.NameOf(held.Blob)
		for i, l := range self.Loaded {
			if strings.TrimSuffix(l.Name, ":latest") != name {
				continue
			}
			self.Loaded[i] = listedAs(l, held)
			if details := gjson.GetBytes(held.Tags, "details"); details.Exists() {
				self.Loaded[i].PS = rawjson.Set(self.Loaded[i].PS, field("details", details.Raw))
			}
		}
	}
}

// renaming returns a function that replaces a copy's name in a response by the model's. It also replaces the fully qualified
// name, which Ollama uses in errors.
func renaming(copyName, model string) func(string) string {
	escaped := func(name string) string { return string(rawjson.Quote(name).Inside()) }
	fullCopy := ollama.ParseName(copyName).String()
	fullModel := ollama.ParseName(model).String()
	return strings.NewReplacer(fullCopy, escaped(fullModel), copyName, escaped(model)).Replace
}
