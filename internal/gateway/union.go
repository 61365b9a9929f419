package gateway

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
)

const (
	jsonType = "application/json; charset=utf-8"
	textType = "text/plain; charset=utf-8"
)

// root responds as an Ollama does, even without an engine. Clients use it to check that the server is up.
func (g *Gateway) root(x *exchange) {
	x.respond(http.StatusOK, textType, []byte("Ollama is running"))
}

// version returns the own engine's version. Without one, it returns the lowest in the cluster, so that clients use no
// feature that a node lacks.
func (g *Gateway) version(x *exchange) {
	v := g.deps.View()
	version := ""
	for _, n := range v.Nodes {
		if n.Lost() || !n.Engine.Can().AnyRoute || n.Engine.Version == "" {
			continue
		}
		if n.ID == v.Self {
			version = n.Engine.Version
			break
		}
		if version == "" || compareVersions(n.Engine.Version, version) < 0 {
			version = n.Engine.Version
		}
	}
	if version == "" && len(v.Models("/v1/models"))+len(v.Fallbacks()) > 0 {
		version = translatedVersion
	}
	if version == "" {
		g.fail(x, errNoEngine)
		return
	}
	body, err := json.Marshal(map[string]string{"version": version})
	if err != nil {
		g.fail(x, err)
		return
	}
	x.w.Header().Set("X-Ollamamax-Node", g.selfName(v)) // tells a node whose engine address is a gateway's
	x.respond(http.StatusOK, jsonType, body)
}

// translatedVersion is the version of a cluster that has no Ollama but other engines: that of the API which the gateway translates.
const translatedVersion = "0.33.0"

func (g *Gateway) selfName(v *cluster.View) string {
	if self := v.SelfNode(); self != nil {
		return self.Name
	}
	return string(v.Self)
}

// compareVersions orders versions such as 0.33.1. A part that is no number counts as 0.
func compareVersions(a, b string) int {
	as, bs := strings.Split(a, "."), strings.Split(b, ".")
	for i := range max(len(as), len(bs)) {
		var x, y int
		if i < len(as) {
			x, _ = strconv.Atoi(as[i])
		}
		if i < len(bs) {
			y, _ = strconv.Atoi(bs[i])
		}
		if x != y {
			return cmp.Compare(x, y)
		}
	}
	return 0
}

func (g *Gateway) lists(x *exchange) catalog.Lists {
	return g.listsFor(cluster.CallerOf(x.r.Context()), x.hasPass())
}

func (g *Gateway) listsFor(who cluster.Caller, withFallbacks bool) catalog.Lists {
	l := catalog.Lists{
		View: g.deps.View(), Now: time.Now(), Outages: g.outagesNow(), MayUse: who.MayUse,
		Aliases: g.aliases(), IsAlias: func(name string) bool { return g.deps.Resolve(name) != nil },
	}
	if withFallbacks {
		l.Fallbacks = l.View.FallbackModels()
	}
	return l
}

func (g *Gateway) tags(x *exchange) { x.respond(http.StatusOK, jsonType, g.lists(x).Tags()) }
func (g *Gateway) ps(x *exchange)   { x.respond(http.StatusOK, jsonType, g.lists(x).PS()) }

func (g *Gateway) v1Models(x *exchange) {
	v := g.deps.View()
	x.w.Header().Set("X-Ollamamax-Node", g.selfName(v)) // tells a node whose engine address is a gateway's
	if x.r.Header[cluster.NoFallbackHeader] != nil {    // another cluster may ask, or this one
		x.w.Header().Set(cluster.IDHeader, v.ClusterID)
	}
	x.respond(http.StatusOK, "application/json", g.lists(x).V1Models())
}

// noteOutages records which engines are out of service. Only Run calls it.
func (g *Gateway) noteOutages(now time.Time) {
	out := g.outagesNow().Next(g.deps.View(), now)
	g.outages.Store(&out)
}

func (g *Gateway) outagesNow() catalog.Outages {
	if out := g.outages.Load(); out != nil {
		return *out
	}
	return nil
}

// show lets an Ollama describe a model. If only other engines can serve the model, the gateway describes it.
func (g *Gateway) show(x *exchange) {
	req := g.read(x)
	if req == nil || g.serveByOwnOllama(x, req) {
		return
	}
	replicas := g.replicasFor(cmp.Or(g.servingModel(req.Model), req.Model))
	other, found := catalog.Describer(replicas)
	for r := range replicas {
		found = found && !(r.Engine.Has(req.Path) && r.Serves())
	}
	if r, ok := g.onlyInFallback(x, req.Model); ok && !found {
		other, found = r, !r.Engine.Has(req.Path)
	}
	if !found {
		g.showByEngine(x, req)
		return
	}
	x.w.Header().Set("X-Ollamamax-Node", other.Node.Name)
	x.respond(http.StatusOK, jsonType, catalog.ShowBody(other))
}

// showUsableContext lowers the context length in an Ollama's response to /api/show to what a prompt can have.
func (g *Gateway) showUsableContext(req *request, a *attempt) {
	if req.Path != "/api/show" || req.origin != fromClient || a.resp.StatusCode != http.StatusOK ||
		a.resp.Header.Get("Content-Encoding") != "" {
		return
	}
	usable := catalog.UsableContext(g.replicasFor(req.Model))
	if usable == 0 || a.readWhole(maxShown, false) != nil {
		return
	}
	catalog.LowerShown(a.bytes(), usable)
}
