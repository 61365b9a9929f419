package catalog

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Chat UIs offer only what is listed, so an alias is listed with the record of the model that would serve it. Aliases come last,
// because some UIs choose the first model by default.

// Alias is a configured name that stands for the first available one of several models.
type Alias struct {
	Name   string   // as configured
	Models []string // in the order to try them
}

// AliasDigest returns the digest under which an alias of a model is listed. It changes with the model's digest, but differs from
// it, because some clients key their list by digest.
func AliasDigest(alias, modelDigest string) string {
	identity := fmt.Appendf(nil, "alias %s %s", cluster.CanonicalModel(alias), modelDigest)
	return fmt.Sprintf("%x", sha256.Sum256(identity))
}

// V1Alias returns an alias's element of /v1/models, or nil if none of its models is available.
func (l Lists) V1Alias(alias Alias) json.RawMessage {
	return l.aliasInV1(alias, l.ownInV1())
}

func (l Lists) aliasInV1(alias Alias, own []entry) json.RawMessage {
	record := l.recordFor(alias, own, fallbackInV1)
	if record == nil {
		return nil
	}
	return rawjson.With(record, textField("id", alias.Name)).Bytes()
}

func (l Lists) aliasInTags(alias Alias, own []entry) json.RawMessage {
	record := l.recordFor(alias, own, fallbackInTags)
	if record == nil {
		return nil
	}

	name := cluster.WithTag(alias.Name)
	digest := AliasDigest(name, gjson.GetBytes(record, "digest").Str)
	return rawjson.With(record, textField("name", name), textField("model", name), textField("digest", digest)).Bytes()
}

// recordFor returns the record of an alias's first listed model, or nil. It prefers the cluster's own models to those of fallback
// providers, just as the routing of a request does.
func (l Lists) recordFor(alias Alias, own []entry, fallbackRecord func(cluster.Replica) json.RawMessage) json.RawMessage {
	for _, model := range alias.Models {
		key := cluster.CanonicalModel(model)
		if i := slices.IndexFunc(own, func(e entry) bool { return e.key == key }); i >= 0 {
			return own[i].record
		}
	}

	for _, model := range alias.Models {
		key := cluster.CanonicalModel(model)
		hasModel := func(r cluster.Replica) bool { return cluster.CanonicalModel(r.Model.Name) == key }
		if i := slices.IndexFunc(l.Fallbacks, hasModel); i >= 0 {
			return fallbackRecord(l.Fallbacks[i])
		}
	}
	return nil
}

func textField(name, text string) rawjson.Field {
	return rawjson.Field{Name: name, Value: rawjson.Pieces{rawjson.Quote(text)}}
}
