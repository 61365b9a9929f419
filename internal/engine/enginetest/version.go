package enginetest

import "fmt"

// These are values of Config.Version.
const (
	// NewestVersion is the release that the server imitates by default.
	NewestVersion = "0.41.2"
	// PreviousVersion is the oldest supported release. It has neither /metrics nor _count_only. It
	// loads a model with one slot and 4,096 tokens unless its owner says otherwise, and truncates
	// long prompts on all routes of /v1. Its scheduler is that of NewestVersion.
	PreviousVersion = "0.40.4"
	// OutdatedVersion is not supported. It behaves like PreviousVersion, and also enforces a JSON
	// format from the first token on, even if the prompt ends in the middle of the thinking.
	OutdatedVersion = "0.33.0"
)

// SetVersion replaces Config.Version, and unloads all models as an update of Ollama does.
func (s *Server) SetVersion(version string) {
	s.version.Store(&version)
	for _, l := range s.memory.list() {
		s.memory.unload(l.Model)
	}
}

// isCurrentOllama reports whether the server is an Ollama of release 0.41 or later.
func (s *Server) isCurrentOllama() bool {
	var major, minor int
	_, err := fmt.Sscanf(*s.version.Load(), "%d.%d", &major, &minor)
	isCurrent := major > 0 || minor >= 41
	return s.cfg.Kind == KindOllama && err == nil && isCurrent
}
