package cluster

import (
	"cmp"
	"regexp"
	"strings"
)

// Lookup returns the CanonicalModel under which engines hold the model that a client names. Beside the spellings of CanonicalModel, it
// knows those that Ollama resolves before it looks for a model:
//
//   - "m:local" is "m";
//   - "m:120b:cloud" is listed as "m:120b-cloud";
//   - since 0.40, a manifest's digest is a name, and so are its first 12 digits or more. Lookup then also returns the whole digest.
//
// If no engine holds the model, the key is the CanonicalModel of the name.
func (v *View) Lookup(name string) (key, digest string) {
	key = CanonicalModel(name)
	if base := WithoutLocal(name); base != name {
		if held, digest := v.Lookup(base); len(v.Holders(held)) > 0 {
			return held, digest
		}
	}

	// Nearly every lookup ends here.
	if len(v.Holders(key)) > 0 {
		return key, ""
	}

	if base, isCloud := strings.CutSuffix(key, ":cloud"); isCloud {
		// CanonicalModel changes a name without a tag, by adding ":latest".
		hasOwnTag := CanonicalModel(base) == base
		if hasOwnTag && len(v.Holders(base+"-cloud")) > 0 {
			return base + "-cloud", ""
		}
	}

	// A name such as C:\m.gguf is listed without ":latest", because its colon looks like that of a tag. A client may still add it.
	if base := strings.TrimSuffix(key, defaultTag); len(v.Holders(base)) > 0 {
		return base, ""
	}

	if id := IDIn(name); id != "" {
		if held, digest := v.withDigest(id); digest != "" {
			return held, digest
		}
	}
	return key, ""
}

// withDigest returns a name and the digest of the one model whose digest has the given prefix. The digest is "" if there is none, or
// several.
func (v *View) withDigest(prefix string) (key, digest string) {
	for t := range v.ownEngines {
		for _, m := range t.Models {
			if !strings.HasPrefix(m.Digest, prefix) || v.Hides(t, m.Name) {
				continue
			}
			if digest != "" && digest != m.Digest {
				return "", ""
			}

			// If the model has several names, one that this node uses is preferred.
			if digest == "" || t.Node.ID == v.Self {
				key = CanonicalModel(m.Name)
				digest = m.Digest
			}
		}
	}
	return key, digest
}

// digestName matches a digest or the beginning of one, which may follow the name of a runner. Its group has the digits.
var digestName = regexp.MustCompile(`^(?:(?:mlx|mlxrunner|ggml|llama[._-]?cpp):)?(?:sha256[-:])?([0-9a-f]{12,64})(?::latest|:local)*$`)

// IDIn returns the digits of a name that Ollama 0.40 may take for a model's ID, and otherwise "". An ID is the digest of a manifest,
// or its first 12 digits or more.
func IDIn(name string) string {
	withoutSpaces := strings.Join(strings.Fields(name), "")
	match := digestName.FindStringSubmatch(CanonicalModel(WithRegistry(withoutSpaces)))
	if match == nil {
		return ""
	}
	return match[1]
}

// DigestName reports whether Ollama 0.40 may interpret a name as the digest of a manifest.
func DigestName(name string) bool { return IDIn(name) != "" }

// WithRegistry completes a name such as "http:///library/m", whose empty host Ollama takes for its own registry.
func WithRegistry(name string) string {
	return strings.Replace(name, ":///", "://"+DefaultRegistry+"/", 1)
}

// WithoutLocal returns a name without the suffix ":local", which tells an Ollama not to use its cloud. An Ollama refuses a name with two
// such suffixes, so that name stays as it is. So does the name of a cloud model.
func WithoutLocal(name string) string {
	base, local := cutLocal(name)
	if !local {
		return name
	}
	if _, twice := cutLocal(base); twice || CloudModel(base) {
		return name
	}
	return base
}

func cutLocal(name string) (base string, found bool) {
	i := strings.LastIndexByte(name, ':')
	if i <= 0 || !strings.EqualFold(strings.TrimSpace(name[i+1:]), "local") {
		return name, false
	}
	return name[:i], true
}

// OnlyModel returns a model's name if the engines that serve a route hold exactly one model. several says that they hold more than one.
func (v *View) OnlyModel(path string) (name string, several bool) {
	return v.OnlyModelFor(Caller{}, path)
}

// OnlyModelFor is OnlyModel among the models that a caller may use.
func (v *View) OnlyModelFor(c Caller, path string) (name string, several bool) {
	name, several = v.onlyModel(func(t Target, m Model) bool { return t.Engine.HasOwn(path) && c.MayUse(m.Name) })
	if name != "" || several {
		return name, several
	}
	return v.onlyModel(func(t Target, m Model) bool { return t.Engine.Emulates(path) && m.Reranker != "" && c.MayUse(m.Name) })
}

func (v *View) onlyModel(counts func(Target, Model) bool) (name string, several bool) {
	for t := range v.ownEngines {
		for _, m := range t.Models {
			if !counts(t, m) || v.Hides(t, m.Name) {
				continue
			}
			if name != "" && CanonicalModel(name) != CanonicalModel(m.Name) {
				return "", true
			}
			name = cmp.Or(name, m.Name)
		}
	}
	return name, false
}

// ownEngines yields all engines but the fallback providers.
func (v *View) ownEngines(yield func(Target) bool) {
	for _, n := range v.Nodes {
		for t := range n.Targets() {
			if !t.IsFallback() && !yield(t) {
				return
			}
		}
	}
}
