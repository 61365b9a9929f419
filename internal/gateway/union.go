package gateway

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	jsonType = "application/json; charset=utf-8"
	textType = "text/plain; charset=utf-8"
)

// root answers as an Ollama does, even without an engine. Clients use it to check that the server is up.
func (g *Gateway) root(x *exchange) {
	x.answer(http.StatusOK, textType, []byte("Ollama is running"))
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
	if version == "" && len(v.Models("/v1/models"))+len(v.Reserves()) > 0 {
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
	x.answer(http.StatusOK, jsonType, body)
}

// translatedVersion is the version of a cluster that has only other engines than Ollama: that of the API which the gateway translates.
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

// tags lists the cluster's models as an Ollama does: the newest first, each name once. The models of other engines follow.
func (g *Gateway) tags(x *exchange) {
	var records []json.RawMessage
	v, who := g.deps.View(), cluster.CallerOf(x.r.Context())
	listed, twins := map[string]bool{}, v.Twins()
	for _, m := range slices.Concat(g.listedModels(v, "/api/tags"), g.listedModels(v, "/v1/models")) {
		key := cluster.CanonicalModel(m.Name)
		if listed[key] || !who.MayUse(m.Name) {
			continue
		}
		name, record := m.Name, withUsableContext(m.Tags, usableContext(slices.Values(v.Holders(key))))
		if r, found := describer(slices.Values(v.Holders(key))); record == nil && found {
			name, record = inTags(r)
		}
		if record != nil {
			records, listed[key] = append(records, withTwins(name, record, twins[key], inTags)...), true
		}
	}
	for _, r := range g.reserveModels(x, listed) {
		record := r.Model.Tags
		if record == nil {
			record = tagsRecord(r)
		}
		records = append(records, record)
	}
	x.answer(http.StatusOK, jsonType, list(`{"models":[`, records, `]}`))
}

// v1Models lists the models of all kinds of engines, in OpenAI's form.
func (g *Gateway) v1Models(x *exchange) {
	var records []json.RawMessage
	v, who := g.deps.View(), cluster.CallerOf(x.r.Context())
	listed, twins := map[string]bool{}, v.Twins()
	for _, m := range g.listedModels(v, "/v1/models") {
		if key := cluster.CanonicalModel(m.Name); m.V1 != nil && who.MayUse(m.Name) {
			record := withContextLength(m.V1, usableContext(slices.Values(v.Holders(key))))
			records, listed[key] = append(records, withTwins(m.Name, record, twins[key], inV1)...), true
		}
	}
	for _, r := range g.reserveModels(x, listed) {
		if r.Model.V1 != nil {
			records = append(records, r.Model.V1)
		}
	}
	x.w.Header().Set("X-Ollamamax-Node", g.selfName(v)) // tells a node whose engine address is a gateway's
	if x.r.Header[cluster.BarHeader] != nil {           // another cluster may ask, or this one
		x.w.Header().Set(cluster.IDHeader, v.ClusterID)
	}
	x.answer(http.StatusOK, "application/json", list(`{"object":"list","data":[`, records, "]}\n"))
}

// ps lists the models that are loaded in the cluster, each once.
func (g *Gateway) ps(x *exchange) {
	v, who := g.deps.View(), cluster.CallerOf(x.r.Context())
	var records []json.RawMessage
	seen := map[string]bool{}
	for _, n := range ownFirst(v) {
		for t := range n.Targets() {
			for _, l := range t.Loaded {
				key := cluster.CanonicalModel(l.Name) + "@" + l.Digest
				if seen[key] || !who.MayUse(l.Name) || t.Engine.Condition == cluster.EngineDown {
					continue
				}
				if record := psRecord(t, l); record != nil {
					records, seen[key] = append(records, record), true
				}
			}
		}
	}
	x.answer(http.StatusOK, jsonType, list(`{"models":[`, records, `]}`))
}

// ownFirst returns the nodes that are not dead, the asked node first.
func ownFirst(v *cluster.View) []*cluster.Node {
	nodes := make([]*cluster.Node, 0, len(v.Nodes))
	for _, n := range v.Nodes {
		if n.Condition != cluster.Dead {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *cluster.Node) int { return ownRank(v, a) - ownRank(v, b) })
	return nodes
}

func list(head string, records []json.RawMessage, tail string) []byte {
	var b bytes.Buffer
	b.WriteString(head)
	for i, r := range records {
		if i > 0 {
			b.WriteByte(',')
		}
		b.Write(r)
	}
	b.WriteString(tail)
	return b.Bytes()
}
