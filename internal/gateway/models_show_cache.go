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
	"github.com/ollamamax/ollamamax/internal/dialect"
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
	file := filepath.Join(g.deps.Scratch, showsFile)
	stored := showCache{}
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

// refreshShows fetches the descriptions that the cache lacks. It returns false if an engine has not responded.
func (g *Gateway) refreshShows(ctx context.Context) (complete bool) {
	// Just after a start, the other members may not be known yet, and their cached descriptions must not be dropped.
	v := g.deps.View()
	if len(v.Nodes) < 2 {
		return true
	}

	before := *g.shows.Load()
	next := showCache{}
	complete = true
	maySleep := func(t cluster.Target) bool { return t.Node.Sleep != nil && t.Node.ID != v.Self }
	for _, t := range g.targets(maySleep) {
		if t.Engine == nil || !t.Engine.Has("/api/show") || t.IsFallback() {
			continue
		}

		responds := t.Serves() && t.Engine.Condition == cluster.EngineReady
		for _, m := range t.Models {
			// For such a model, Ollama would ask its cloud.
			if m.RemoteHost() != "" || cluster.CloudModel(m.Name) {
				continue
			}

			// Each model is asked for only once, because a request keeps a machine awake.
			key := showKeyOf(t, m)
			body, asked := before[key]
			if responds && !asked {
				body, responds = g.fetchShow(ctx, t, cmp.Or(m.Called, m.Name))
				complete = complete && responds
			}
			// An error is cached as nil until the engine goes away, so the model is asked for again when the engine returns.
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
	question, _ := json.Marshal(map[string]string{"model": model})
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
		wasRefused := resp.Header.Get(RefusedHeader) != ""
		return nil, err == nil && !wasRefused
	}
	return body, true
}

// describeFromCache serves a request for a model's description without asking an engine, and reports whether it has. It does nothing if
// canBeAsked holds for a replica that may serve the request. isLastChoice is false if the request names an alias that has further models.
func (g *Gateway) describeFromCache(x *exchange, req *request, isLastChoice bool, canBeAsked func(cluster.Replica) bool) bool {
	inV1 := req.route.path == dialect.ModelRoute
	if !inV1 && !isPlainShow(req) {
		return false
	}

	v := g.viewOf(x.ctx)
	holders := v.Holders(req.Key())
	meant := v.Meaning(&req.Request)
	isAsked := func(r cluster.Replica) bool { return canBeAsked(r) && meant.Fit(r, &req.Request) != cluster.Unfit }
	if slices.ContainsFunc(holders, isAsked) {
		return false
	}

	// The version that the name usually means comes first. Other versions follow, because a node that stays offline drops out of the
	// lists of models.
	holders = slices.Clone(holders)
	slices.SortStableFunc(holders, func(a, b cluster.Replica) int {
		return cmp.Compare(meant.Fit(b, &req.Request), meant.Fit(a, &req.Request))
	})

	for _, r := range holders {
		mayStandIn := r.Model.Digest != "" && !req.Pinned
		isMeantVersion := meant.Fit(r, &req.Request) == cluster.Shares
		mayDescribe := (isMeantVersion || mayStandIn) && !g.isLastResort(req, r.Target)
		listed := g.outagesNow().StillListed(r.Target, time.Now())
		if !listed || r.Engine == nil || !mayDescribe {
			continue
		}

		// A node that cannot be woken is passed over if prompts would go to an alias's next model.
		if !isLastChoice && !r.Node.Wakeable() {
			continue
		}

		var body []byte
		if inV1 {
			body = v1Description(r, req.Model)
		} else {
			body = g.cachedShow(r)
		}
		if body == nil {
			continue
		}

		setEngineHeaders(x.w.Header(), r.Target)
		x.respond(http.StatusOK, jsonType, body)
		return true
	}
	return false
}

// v1Description returns a replica's record for /v1/models/NAME, or nil. Like Ollama, it repeats the name as the client has spelled it.
func v1Description(r cluster.Replica, name string) []byte {
	if r.Model.V1 == nil {
		return nil
	}
	id := rawjson.Field{Name: "id", Value: rawjson.Pieces{rawjson.Quote(name)}}
	return rawjson.With(r.Model.V1, id).Bytes()
}

// cachedShow returns a replica's response to /api/show from the cache, or else from its entry in /api/tags, or nil.
func (g *Gateway) cachedShow(r cluster.Replica) []byte {
	cache := *g.shows.Load()
	body := slices.Clone(cache[showKeyOf(r.Target, r.Model)])
	if body == nil && r.Model.Tags != nil {
		body = catalog.ShowFromTags(r)
	}
	return body
}

func servesOnHealthyNode(r cluster.Replica) bool {
	return r.Serves() && r.Node.Punctual()
}

// isPlainShow reports whether a request to /api/show overrides nothing of the model. Ollama's CLI sends the other fields too, but empty.
func isPlainShow(req *request) bool {
	if req.Path != dialect.ShowRoute || len(req.text) > freeBody {
		return false
	}

	// Any other field, and any option, makes the decoder fail.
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
	return err == nil && fields.System == "" && fields.Template == ""
}
