package enginetest

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/ollama/ollama/types/model"
)

// runnerNames may stand before a digest, with a colon.
var runnerNames = []string{"mlx", "mlxrunner", "ggml", "llamacpp", "llama.cpp", "llama-cpp", "llama_cpp"}

var digestPrefix = regexp.MustCompile(`^(?:sha256[-:])?([0-9a-f]{12,64})$`)

// namesToDelete returns the names that Ollama 0.40 deletes for what a client has written. A digest stands for all names of its model, and
// wins over a model that is called like it.
func (s *Server) namesToDelete(written string) (names []string, err error) {
	reference := withoutSource(written)
	prefix := prefixIn(reference)

	digests := map[string]bool{}
	for _, m := range s.models.list() {
		if prefix != "" && strings.HasPrefix(m.Digest, prefix) {
			digests[m.Digest] = true
			names = append(names, m.Name)
		}
	}

	if len(digests) > 1 {
		return nil, errors.New("ambiguous digest prefix " + prefix)
	}
	if names == nil {
		return []string{shortName(reference)}, nil
	}
	return names, nil
}

// withoutSource drops the suffix ":local", and writes the suffix ":cloud" as a part of the tag.
func withoutSource(written string) string {
	written = strings.TrimSpace(written)
	colon := strings.LastIndexByte(written, ':')
	if colon < 0 {
		return written
	}

	base := written[:colon]
	suffix := strings.ToLower(strings.TrimSpace(written[colon+1:]))
	if suffix == "local" {
		return base
	}
	if suffix == "cloud" && model.ParseNameBare(base).Tag != "" {
		return base + "-cloud"
	}
	return written
}

// prefixIn returns the digits of a reference that has the form of a digest, and otherwise "".
func prefixIn(reference string) string {
	reference = strings.ToLower(reference)
	runner, rest, _ := strings.Cut(reference, ":")
	if slices.Contains(runnerNames, strings.TrimSpace(runner)) {
		reference = rest
	} else if name := shortName(reference); strings.HasSuffix(name, ":latest") {
		reference = strings.TrimSuffix(name, ":latest")
	}

	match := digestPrefix.FindStringSubmatch(strings.TrimSpace(reference))
	if match == nil {
		return ""
	}
	return match[1]
}

// AddVariant makes /api/show report a second variant under a name, as after `ollama create --combine`. Ollama lists only the first.
func (s *Server) AddVariant(name string) { s.combined.Store(shortName(name), true) }
