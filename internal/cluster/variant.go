package cluster

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// One name in a registry may have variants: a Mac pulls the one for MLX, and a PC the GGUF. They have different digests, and are the same
// model to a user. Ollama does not report which variants a name has besides the pulled one. So an MLX and a GGUF of one name count as
// variants unless there is evidence to the contrary.

// MLX is the Runner of the variants for Apple silicon. All other runners read GGUF.
const MLX = "mlx"

// MLX reports whether the replica needs an Ollama with MLX.
func (m Model) MLX() bool { return m.Runner == MLX }

// description is the part of an element of /api/tags that tells variants apart.
type description struct {
	Runner  string `json:"Runner"`
	Details struct {
		Runner string `json:"Runner"`
		Format string `json:"Format"`
		Family string `json:"Family"`
	} `json:"Details"`
}

func describe(tags json.RawMessage) (d description) {
	_ = json.Unmarshal(tags, &d) // else everything stays unknown
	return d
}

// RunnerOf returns the Model.Runner for an element of "models" in /api/tags. Before 0.40, an Ollama reports only the format.
func RunnerOf(tags json.RawMessage) string {
	d := describe(tags)
	runner := cmp.Or(d.Details.Runner, d.Runner)
	if runner == "" && d.Details.Format == "safetensors" {
		return MLX
	}
	return runner
}

// IsDerived reports whether somebody made the model from another one, with FROM in a Modelfile. A registry's model has no parent, or
// the file from which it was published.
func (m Model) IsDerived() bool {
	parent := gjson.GetBytes(m.Tags, "details.parent_model").Str
	return parent != "" && !strings.Contains(parent, "sha256-") && !strings.HasSuffix(parent, ".gguf")
}

// sameFamily reports whether the families may be the same. The formats spell them differently, such as "gpt_oss" and "gptoss".
func (d description) sameFamily(o description) bool {
	a, b := strings.ToLower(d.Details.Family), strings.ToLower(o.Details.Family)
	n := min(len(a), len(b), 3)
	return a[:n] == b[:n]
}

// similarSize reports whether two models may have the same weights, one with 4 bits each and one with 16. A size of 0 is unknown.
func similarSize(a, b int64) bool { return min(a, b) <= 0 || max(a, b)/4 <= min(a, b) }

// markVariants sets VariantOf in the replicas of one name. made is a digest that a user made; "" if none is known.
func markVariants(replicas []Replica, made string) {
	mlx := func(r Replica) bool { return r.Model.MLX() }
	if !slices.ContainsFunc(replicas, mlx) {
		return // nearly always
	}
	models := pulledModels(replicas, made)
	variantOf := map[string][]string{}
	for _, m := range models {
		// Two versions for one runner are different models, so only the first one is a variant of m.
		i := slices.IndexFunc(models, func(o pulledModel) bool {
			return o.MLX() != m.MLX() && o.sameFamily(m.description) && similarSize(o.Size, m.Size)
		})
		if i >= 0 {
			variantOf[models[i].Digest] = append(variantOf[models[i].Digest], m.Digest)
		}
	}
	for i, r := range replicas {
		replicas[i].VariantOf = variantOf[r.Model.Of()]
	}
}

type pulledModel struct {
	Model
	description
}

// pulledModels returns one replica for each digest that may come from a registry. The one that a user pulled last comes first.
func pulledModels(replicas []Replica, made string) (pulled []pulledModel) {
	skip := map[string]bool{"": true, made: true}
	models := make([]Model, len(replicas))
	for i, r := range replicas {
		models[i] = r.Model
		skip[r.Model.Digest] = skip[r.Model.Digest] || r.Model.Made
	}
	isCopy := func(m Model) bool { return m.Placed && !m.Asked }
	slices.SortStableFunc(models, func(a, b Model) int {
		if isCopy(a) == isCopy(b) {
			return b.ModifiedAt.Compare(a.ModifiedAt)
		} else if isCopy(a) {
			return 1
		}
		return -1
	})
	for _, m := range models {
		if skip[m.Digest] {
			continue
		}
		skip[m.Digest] = true
		if !m.IsDerived() {
			pulled = append(pulled, pulledModel{m, describe(m.Tags)})
		}
	}
	return pulled
}

// Is reports whether the replica holds the model with that digest, or its variant for another runner.
func (r Replica) Is(digest string) bool {
	return r.Model.Of() == digest || slices.Contains(r.VariantOf, digest)
}

// SameModel reports whether two digests of a name are equal, or variants of one model.
func (v *View) SameModel(name, a, b string) bool {
	return a == b || slices.ContainsFunc(v.Holders(name), func(r Replica) bool { return r.Model.Of() == a && r.Is(b) })
}
