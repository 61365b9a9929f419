package catalog

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"time"

	"github.com/ollama/ollama/format"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// An engine without Ollama's API does not describe its models as Ollama's clients expect. So the gateway builds their records for
// /api/tags, /api/ps and /api/show itself, from what the engine's node has reported.

// described has the members that /api/tags and /api/ps have in common.
type described struct {
	Name    string  `json:"name"`
	Model   string  `json:"model"`
	Size    int64   `json:"size"`
	Digest  string  `json:"digest"`
	Details details `json:"details"`
}

type details struct {
	ParentModel       string   `json:"parent_model"`
	Format            string   `json:"format"`
	Family            string   `json:"family"`
	Families          []string `json:"families"`
	ParameterSize     string   `json:"parameter_size"`
	QuantizationLevel string   `json:"quantization_level"`
}

// needsDescription reports whether Ollama's clients can use a replica, although its engine does not describe it for them.
func needsDescription(r cluster.Replica) bool {
	return !r.Engine.Has("/api/show") && len(capabilities(r)) > 0
}

// ReplicaToDescribe picks the replica from which the gateway describes a model, and prefers one that serves requests. found is false if no
// replica needs a description.
func ReplicaToDescribe(replicas iter.Seq[cluster.Replica]) (best cluster.Replica, found bool) {
	for r := range replicas {
		if !needsDescription(r) {
			continue
		}
		if !found || (r.Serves() && !best.Serves()) {
			best = r
			found = true
		}
	}
	return best, found
}

// describe builds a model's description, with a synthetic digest. The result is the same on every node until the model changes.
func describe(m cluster.Model) described {
	name := cluster.WithTag(m.Name)
	digest := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", cluster.CanonicalModel(name), m.Size, m.Weights))

	d := described{
		Name:    name,
		Model:   name,
		Size:    m.Size,
		Digest:  fmt.Sprintf("%x", digest),
		Details: details{Families: []string{}},
	}
	if n := parameterCount(m); n > 0 {
		d.Details.Format = "gguf"
		d.Details.ParameterSize = format.HumanNumber(n)
	}
	return d
}

// Digest returns the synthetic digest that the lists show for a model whose engine does not describe it.
func Digest(m cluster.Model) string { return describe(m).Digest }

// parameterCount returns how many parameters the model has, or 0 if that is unknown. Only a llama-server reports it.
func parameterCount(m cluster.Model) uint64 { return gjson.GetBytes(m.V1, "meta.n_params").Uint() }

// tagsRecord returns a model's element of /api/tags.
func tagsRecord(r cluster.Replica) json.RawMessage {
	return marshal(struct {
		described
		ModifiedAt   time.Time `json:"modified_at"`
		Capabilities []string  `json:"capabilities"`
	}{describe(r.Model), r.Model.ModifiedAt, capabilities(r)})
}

// never is the expiry of a model that its engine always keeps loaded. `ollama ps` shows it as "Forever".
var never = time.Date(2200, time.January, 1, 0, 0, 0, 0, time.UTC)

// psRecord returns a loaded model's element of /api/ps, or nil if it has none. It prefers the engine's own record.
func psRecord(t cluster.Target, l cluster.Loaded) json.RawMessage {
	m, held := t.Model(cluster.CanonicalModel(l.Name))
	if l.PS != nil || !held || !needsDescription(cluster.Replica{Target: t, Model: m}) {
		return l.PS
	}

	d := describe(m)
	d.Size = cmp.Or(l.Size, d.Size)
	return marshal(struct {
		described
		ExpiresAt     time.Time `json:"expires_at"`
		VRAM          int64     `json:"size_vram"`
		ContextLength int       `json:"context_length"`
	}{d, never, l.VRAM, l.ContextLength})
}

// ShowBody returns the response of /api/show.
func ShowBody(r cluster.Replica) []byte {
	// Clients use the architecture as the prefix of the other keys, so there has to be one.
	const architecture = "unknown"
	info := map[string]any{"general.architecture": architecture}

	loaded, _ := r.LoadedModel(cluster.CanonicalModel(r.Model.Name))
	if context := cmp.Or(loaded.ContextLength, r.Model.Context); context > 0 {
		info[architecture+".context_length"] = context
	}
	if n := parameterCount(r.Model); n > 0 {
		info["general.parameter_count"] = n
	}
	if n := gjson.GetBytes(r.Model.V1, "meta.n_embd").Uint(); n > 0 {
		info[architecture+".embedding_length"] = n
	}

	return marshal(map[string]any{
		"modelfile":    "",
		"template":     "",
		"details":      describe(r.Model).Details,
		"model_info":   info,
		"capabilities": capabilities(r),
		"modified_at":  r.Model.ModifiedAt,
	})
}

// ShowFromTags builds a partial response of /api/show from a model's element of /api/tags, for when its Ollama is unavailable.
func ShowFromTags(r cluster.Replica) []byte {
	tags := gjson.ParseBytes(r.Model.Tags)
	architecture := cmp.Or(tags.Get("details.family").String(), "unknown")
	info := map[string]any{"general.architecture": architecture}
	for _, key := range []string{"context_length", "embedding_length"} {
		if n := tags.Get("details." + key).Uint(); n > 0 {
			info[architecture+"."+key] = n
		}
	}

	caps := tags.Get("capabilities").Value()
	if caps == nil {
		caps = capabilities(r)
	}

	return marshal(map[string]any{
		"modelfile":    "# The Modelfile is unavailable until " + r.Node.Name + " is back.\n",
		"details":      tags.Get("details").Value(),
		"model_info":   info,
		"capabilities": caps,
		"modified_at":  r.Model.ModifiedAt,
	})
}

// capabilities returns what the model can do, in Ollama's words. Few engines report whether a model can call tools, so every chat
// model gets that capability. A client would not even try otherwise, and the engine can still refuse.
func capabilities(r cluster.Replica) []string {
	// An engine also serves a route if the request can be translated to one that it has.
	serves := func(route string) bool {
		request := cluster.Request{Path: route, Translations: dialect.TranslationTargets(route, false)}
		return r.Engine.RouteFor(&request) != ""
	}

	chats := serves(dialect.ChatRoute)
	switch {
	case serves(dialect.EmbedRoute) && (r.Model.Embeds || !chats):
		return []string{"embedding"}
	case !chats && serves(dialect.CompletionsRoute):
		return []string{"completion"}
	case !chats:
		return nil
	}

	caps := []string{"completion", "tools"}
	if r.Model.Thinks {
		caps = append(caps, "thinking")
	}
	if r.Model.Vision {
		caps = append(caps, "vision")
	}
	return caps
}

// marshal encodes a value as JSON. Only a time beyond the year 9999 could make that fail, and the times here were decoded from JSON.
func marshal(v any) []byte {
	text, _ := json.Marshal(v)
	return text
}
