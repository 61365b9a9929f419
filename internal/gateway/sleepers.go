package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Chat UIs call /api/show for every listed model, which should wake no machine. The View lacks a model's template, system prompt
// and parameters, so the gateway caches the engine's own response while the machine is awake. A file keeps the cache over a restart.

const (
	showsInterval = 5 * time.Second // the minimum time between two refreshes
	showsFile     = "shows.json"
	showTimeout   = 30 * time.Second
	maxCachedShow = 1 << 20 // bytes
)

// showCache has responses of /api/show, and nil where an engine gave no usable one. A stored map never changes.
type showCache map[showKey][]byte

// showKey is what a response of /api/show depends on.
type showKey string

func showKeyOf(t cluster.Target, m cluster.Model) showKey {
	return showKey(fmt.Sprintf("%v %s %s %s %d", t.ID(), t.Engine.Version, m.Name, m.Digest, m.ModifiedAt.UnixNano()))
}

// CacheShows caches the descriptions of the models on other nodes that may sleep, until ctx ends. Changed signals a new View.
func (g *Gateway) CacheShows(ctx context.Context, changed <-chan struct{}) {
	file, stored := filepath.Join(g.deps.Scratch, showsFile), showCache{}
	if err := atomicfile.ReadJSON(file, &stored); err != nil {
		g.deps.Log.Warn("cannot read the cached model descriptions", "err", err)
	}
	g.shows.Store(&stored)
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-retry:
		}
		before := *g.shows.Load()
		complete := g.refreshShows(ctx)
		if !complete {
			retry = time.After(showsInterval)
		}
		if now := *g.shows.Load(); !maps.EqualFunc(before, now, bytes.Equal) {
			if err := atomicfile.WriteJSON(file, now); err != nil {
				g.deps.Log.Warn("cannot save the cached model descriptions", "err", err)
			}
		}
		periodic.Sleep(ctx, showsInterval)
	}
}

// refreshShows asks once for each model, because a request keeps a machine awake. After an engine's error, it asks again
// only when the engine has been away. It returns false if an engine has not responded.
func (g *Gateway) refreshShows(ctx context.Context) (complete bool) {
	v, before, next := g.deps.View(), *g.shows.Load(), showCache{}
	if len(v.Nodes) < 2 { // just after a start, the members may not be known
		return true
	}
	complete = true
	for _, t := range g.targets(func(t cluster.Target) bool { return t.Node.Sleep != nil && t.Node.ID != v.Self }) {
		if t.Engine == nil || !t.Engine.Has("/api/show") || t.IsFallback() {
			continue
		}
		responds := t.Serves() && t.Engine.Condition == cluster.EngineReady
		for _, m := range t.Models {
			if m.RemoteHost() != "" || cluster.CloudModel(m.Name) {
				continue // Ollama would ask its cloud
			}
			key := showKeyOf(t, m)
			body, asked := before[key]
			if responds && !asked {
				body, responds = g.fetchShow(ctx, t, cmp.Or(m.Called, m.Name))
				complete = complete && responds
			}
			if responds || body != nil {
				next[key] = body
			}
		}
	}
	g.shows.Store(&next)
	return complete
}

// fetchShow returns an engine's description of a model, or nil, and whether the engine has responded.
func (g *Gateway) fetchShow(ctx context.Context, t cluster.Target, model string) (body []byte, responded bool) {
	ctx, cancel := context.WithTimeout(ctx, showTimeout)
	defer cancel()
	question, _ := json.Marshal(map[string]string{"model": model}) // strings always marshal
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine/api/show", bytes.NewReader(question))
	if err != nil {
		return nil, false
	}
	resp, _, err := g.send(t, local.Call{HTTP: r})
	if err != nil {
		return nil, false
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxCachedShow))
	if resp.StatusCode != http.StatusOK || !json.Valid(body) {
		return nil, err == nil && resp.Header.Get(RefusedHeader) == ""
	}
	return body, true
}

// describeAsleep serves a request for the description of a listed model that only absent nodes have, and reports whether it could.
func (g *Gateway) describeAsleep(x *exchange, req *request, isLastChoice bool, present func(cluster.Replica) bool) bool {
	inV1 := req.route.path == "/v1/models/{model}"
	if !inV1 && !isPlainShow(req) {
		return false
	}
	v := g.deps.View()
	holders, meant := v.Holders(req.Key()), v.Meaning(&req.Request)
	if slices.ContainsFunc(holders, present) {
		return false
	}
	// The version that the name means comes first. But it may be on a node that is no longer listed.
	holders = slices.Clone(holders)
	slices.SortStableFunc(holders, func(a, b cluster.Replica) int {
		return cmp.Compare(meant.Fit(b, &req.Request), meant.Fit(a, &req.Request))
	})
	for _, r := range holders {
		isOtherVersion := r.Model.Digest != "" && !req.Pinned
		mayDescribe := isOtherVersion || meant.Fit(r, &req.Request) == cluster.Shares
		listed := g.outagesNow().StillListed(r.Target, time.Now())
		hasOtherWay := !isLastChoice || g.mayPullHere(x, req) // an alias's prompts go to its next model
		passedOver := hasOtherWay && !r.Node.Wakeable()
		if !listed || passedOver || r.Engine == nil || !mayDescribe {
			continue
		}
		body := slices.Clone((*g.shows.Load())[showKeyOf(r.Target, r.Model)])
		if body == nil && !inV1 && r.Model.Tags != nil {
			body = catalog.ShowFromTags(r)
		}
		usable := catalog.UsableContext(slices.Values(holders))
		switch {
		case inV1 && r.Model.V1 != nil: // Ollama repeats the name as it was asked
			body = rawjson.With(r.Model.V1, rawjson.Field{Name: "id", Value: rawjson.Pieces{rawjson.Quote(req.Model)}}).Bytes()
		case inV1 || body == nil:
			continue
		case usable > 0:
			catalog.LowerShown(body, usable)
		}
		nameEngine(x.w.Header(), r.Target)
		x.respond(http.StatusOK, jsonType, body)
		return true
	}
	return false
}

func surelyServes(r cluster.Replica) bool { return r.Serves() && r.Node.Condition == cluster.Alive }

// isPlainShow reports whether a request to /api/show overrides nothing of the model. Ollama's CLI sends the other fields too, but empty.
func isPlainShow(req *request) bool {
	if req.Path != "/api/show" || len(req.text) > freeBody {
		return false
	}
	var fields struct {
		Model    string   `json:"Model"`
		Name     string   `json:"Name"`
		System   string   `json:"System"`
		Template string   `json:"Template"`
		Verbose  bool     `json:"Verbose"`
		Options  struct{} `json:"Options"`
	}
	decoder := json.NewDecoder(bytes.NewReader(req.text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&fields)
	return err == nil && fields.System+fields.Template == ""
}
