package cluster

import "strings"

// DefaultRegistry is the host of the registry for models whose names contain no host.
const DefaultRegistry = "registry.ollama.ai"

// newDefaultRegistry is the host that Ollama uses for the same registry since 0.40.
const newDefaultRegistry = "ollama.com"

// defaultTag ends a name that has no other tag.
const defaultTag = ":latest"

// CanonicalModel returns the same text for all spellings of a model's name: lower case, without the default registry
// and namespace, with a tag. For "m", "M", "m:latest", "library/m", "registry.ollama.ai/library/m" and
// "ollama.com/library/m" it is "m:latest".
//
// The agreed State has its models under these texts, so all releases must compute the same ones. View.Lookup knows further spellings.
func CanonicalModel(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	if _, rest, ok := strings.Cut(name, "://"); ok {
		name = rest
	}
	name = strings.TrimPrefix(name, DefaultRegistry+"/")
	name = strings.TrimPrefix(name, newDefaultRegistry+"/")
	name = strings.TrimPrefix(name, "library/")
	if name == "" {
		return ""
	}

	return WithTag(name)
}

// WithTag returns a name as Ollama lists it: with the default tag if it has none.
func WithTag(name string) string {
	// A colon before the last slash belongs to a registry's port.
	lastPart := name[strings.LastIndexByte(name, '/')+1:]
	if !strings.Contains(lastPart, ":") {
		name += defaultTag
	}
	return name
}

// CloudModel reports whether the name is of a model in Ollama's cloud: its tag is "cloud" or ends with "-cloud". Every Ollama can use
// these models without a replica.
func CloudModel(name string) bool {
	// Each request calls this several times, so most names are ruled out cheaply by the last letter of "cloud".
	name = strings.TrimSpace(name)
	if !strings.HasSuffix(name, "d") && !strings.HasSuffix(name, "D") {
		return false
	}

	// Ollama also ignores white space around the tag.
	canonical := CanonicalModel(name)
	tag := strings.TrimSpace(canonical[strings.LastIndexByte(canonical, ':')+1:])
	return canonical != "" && (tag == "cloud" || strings.HasSuffix(tag, "-cloud"))
}

// RunsOnItsNodeAlone reports whether the model is neither split across nodes nor forwarded to a remote server.
func (m Model) RunsOnItsNodeAlone() bool { return m.Spread == "" && m.RemoteHost() == "" }

// IsUnchangedFrom reports whether a model has the digest and the modification time of an earlier listing.
func (m Model) IsUnchangedFrom(earlier Model) bool {
	return m.Digest == earlier.Digest && m.ModifiedAt.Equal(earlier.ModifiedAt)
}
