package cluster

import (
	"fmt"
	"strings"

	"golang.org/x/mod/semver"
)

// OldestOllama is the oldest supported version of Ollama. An older one is not refused, but lacks some features.
const OldestOllama = "0.40"

// RecommendedOllama is the first version of Ollama that takes the largest context window that fits, and counts a prompt's tokens.
const RecommendedOllama = "0.41"

// maxRequires limits the length of Model.Requires, which comes from a registry.
const maxRequires = 32

// ParseRequires returns the value of Model.Requires for the field "requires" of a model's configuration. Like Ollama, it ignores a
// malformed one.
func ParseRequires(text string) string {
	text = strings.TrimPrefix(text, "v")
	if len(text) > maxRequires || !semver.IsValid("v"+text) {
		return ""
	}
	return text
}

// OllamaRelease returns the version that counts for Model.Requires, such as "0.40.0". As in Ollama, a prerelease counts as its release.
// It is "" if the engine is not an Ollama, its version is unknown, or it is a development build (0.0.0). No model is then too new for it.
func (e *Engine) OllamaRelease() string {
	isOllama := e.Can().Stores
	if !isOllama || e.Version == "0.0.0" {
		return ""
	}
	release, _, _ := strings.Cut(semver.Canonical("v"+e.Version), "-")
	return strings.TrimPrefix(release, "v")
}

// TooOldFor reports whether the engine is an Ollama before the version that a model requires.
func (e *Engine) TooOldFor(requires string) bool {
	if requires == "" {
		return false
	}
	release := e.OllamaRelease()
	return release != "" && semver.Compare("v"+requires, "v"+release) > 0
}

// IsOutdated reports whether the engine is known to be an Ollama before OldestOllama.
func (e *Engine) IsOutdated() bool { return e.TooOldFor(OldestOllama) }

// PredatesFitting reports whether the engine is known to be an Ollama before RecommendedOllama, whose default window is fixed.
func (e *Engine) PredatesFitting() bool { return e.TooOldFor(RecommendedOllama) }

// UpgradeAdvice is a sentence about the nodes whose Ollamas are too old for a model.
func UpgradeAdvice(model, requires string, nodes ...*Node) string {
	const maxNamed = 5

	var names []string
	for _, n := range nodes[:min(len(nodes), maxNamed)] {
		names = append(names, fmt.Sprintf("%s (%s)", n.Name, n.Engine.OllamaRelease()))
	}
	if len(nodes) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(nodes)-maxNamed))
	}
	return fmt.Sprintf("%s requires Ollama %s or newer: upgrade Ollama on %s", model, requires, strings.Join(names, ", "))
}

// Requires returns the Model.Requires that any node reports for a digest.
func (v *View) Requires(digest string) string {
	for _, n := range v.Nodes {
		for _, m := range n.Models {
			if m.Digest == digest && m.Requires != "" {
				return ParseRequires(m.Requires)
			}
		}
	}
	return ""
}
