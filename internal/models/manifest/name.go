package manifest

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// DefaultHost is the host of a name that has none.
const DefaultHost = cluster.DefaultRegistry

const (
	defaultNamespace = "library"
	defaultTag       = "latest"
)

const (
	// maxPart is the most characters of a namespace, a model or a tag. It is far above Ollama's limits, which differ between its releases
	// and which Ollama enforces itself.
	maxPart = 200
	// maxHost is the most characters of a host.
	maxHost = 350
)

// Name is a model's name in Ollama's form: host/namespace/model:tag. Compare names with Equal, because their case does not matter.
type Name struct {
	Host      string `json:"Host"`
	Namespace string `json:"Namespace"`
	Model     string `json:"Model"`
	Tag       string `json:"Tag"`
	// PlainHTTP is true if the name was written with http://.
	PlainHTTP bool `json:"Plain"`
}

// ParseName parses a name. Missing parts get their default values.
func ParseName(text string) (Name, error) {
	n := Name{Host: DefaultHost, Namespace: defaultNamespace, Tag: defaultTag}
	rest := strings.TrimSpace(text)
	if scheme, after, ok := strings.Cut(rest, "://"); ok {
		switch {
		case strings.EqualFold(scheme, "http"):
			n.PlainHTTP = true
		case !strings.EqualFold(scheme, "https"):
			return Name{}, fmt.Errorf("parse model name %q: the scheme must be http or https", text)
		}
		rest = after
	}

	// A colon before the last slash belongs to the host's port.
	if colon := strings.LastIndexByte(rest, ':'); colon > strings.LastIndexByte(rest, '/') {
		n.Tag = rest[colon+1:]
		rest = rest[:colon]
	}

	parts := strings.Split(rest, "/")
	switch len(parts) {
	case 1:
		n.Model = parts[0]
	case 2:
		n.Namespace = parts[0]
		n.Model = parts[1]
	case 3:
		n.Host = parts[0]
		n.Namespace = parts[1]
		n.Model = parts[2]
	default:
		return Name{}, fmt.Errorf("parse model name %q: it has %d parts, but at most 3 are allowed", text, len(parts))
	}

	rules := []struct {
		what, text, symbols string
		maxLength           int
	}{
		{"host", n.Host, "-_.:", maxHost},
		{"namespace", n.Namespace, "-_", maxPart},
		{"model", n.Model, "-_.", maxPart},
		{"tag", n.Tag, "-_.", maxPart},
	}
	for _, part := range rules {
		if len(part.text) > part.maxLength {
			return Name{}, fmt.Errorf("parse model name %.80q: its %s has more than %d characters", text, part.what, part.maxLength)
		}
		if !validPart(part.text, part.symbols) {
			return Name{}, fmt.Errorf("parse model name %q: %q is not a valid %s", text, part.text, part.what)
		}
	}
	return n, nil
}

// validPart reports whether s is a valid part of a name. It must begin with a letter, a digit or an underscore, and may then also contain
// the given symbols.
func validPart(s, symbols string) bool {
	if s == "" {
		return false
	}

	for i := range len(s) {
		c := s[i]
		isLower := 'a' <= c && c <= 'z'
		isUpper := 'A' <= c && c <= 'Z'
		isDigit := '0' <= c && c <= '9'
		if isLower || isUpper || isDigit {
			continue
		}
		isAllowedSymbol := c == '_' || (i > 0 && strings.IndexByte(symbols, c) >= 0)
		if !isAllowedSymbol {
			return false
		}
	}
	return true
}

// String returns the shortest form, always with the tag, as Ollama lists it.
func (n Name) String() string {
	text := n.Model + ":" + n.Tag
	if !strings.EqualFold(n.Host, DefaultHost) {
		return n.Host + "/" + n.Namespace + "/" + text
	}
	if !strings.EqualFold(n.Namespace, defaultNamespace) {
		return n.Namespace + "/" + text
	}
	return text
}

// Equal reports whether two names are equal, ignoring case.
func (n Name) Equal(o Name) bool {
	sameOrigin := strings.EqualFold(n.Host, o.Host) && strings.EqualFold(n.Namespace, o.Namespace)
	return sameOrigin && strings.EqualFold(n.Model, o.Model) && strings.EqualFold(n.Tag, o.Tag)
}

// ByDigest returns the name by which Ollama 0.40 finds a model by its digest.
func ByDigest(digest string) Name {
	return Name{Host: DefaultHost, Namespace: defaultNamespace, Model: "sha256-" + digest, Tag: defaultTag}
}

// A model has a temporary name while its engine pulls it from the node's registry, or pushes it there. Clients never see such
// names, and only the node may use them.
const (
	// TemporaryNamespace is the namespace of temporary names.
	TemporaryNamespace = "omx"
	// temporaryTag is a fixed tag: Ollama changes the case of a tag to that of an existing one, and gives the tags "local" and "cloud" a
	// special meaning.
	temporaryTag = "omx"
	// outgoing is the prefix of the digest in a name for a push.
	outgoing = "out-"
	// secretSize is in bytes.
	secretSize = 16
)

// Incoming returns the temporary name under which an engine pulls a model from the registry at host. digest is that of the
// model's manifest.
func Incoming(host, digest string) Name {
	return Name{Host: host, Namespace: TemporaryNamespace, Model: digest, Tag: temporaryTag}
}

// Outgoing returns the temporary name under which an engine pushes a model to the registry at host.
func Outgoing(host, digest string) Name {
	return Name{Host: host, Namespace: TemporaryNamespace, Model: outgoing + digest, Tag: temporaryTag}
}

// NewSecret returns a secret for WithSecret.
func NewSecret() string {
	var secret [secretSize]byte
	// Read from crypto/rand never fails.
	_, _ = rand.Read(secret[:])
	return hex.EncodeToString(secret[:])
}

// SecretNamespace returns the namespace of temporary names for a registry's secret, which may be empty. The namespace serves as a password:
// an Ollama sends no real one to a registry, but each of its requests has the namespace.
func SecretNamespace(secret string) string {
	if secret == "" {
		return TemporaryNamespace
	}
	return TemporaryNamespace + "-" + secret
}

// WithSecret returns a temporary name with the secret of its registry.
func (n Name) WithSecret(secret string) Name {
	n.Namespace = SecretNamespace(secret)
	return n
}

// IsTemporary reports whether Incoming or Outgoing made the name. It accepts any secret and any port, so that it also recognizes the
// names that an earlier run of the node has left behind.
func (n Name) IsTemporary() bool {
	secret, hasPrefix := strings.CutPrefix(n.Namespace, TemporaryNamespace+"-")
	isHex := strings.Trim(secret, "0123456789abcdef") == ""
	hasSecret := hasPrefix && len(secret) == 2*secretSize && isHex

	// A name lacks the secret until it is sent to the engine. A real registry may have the bare namespace too, so it counts only on a
	// loopback address.
	isBare := strings.HasPrefix(n.Host, "127.") && strings.EqualFold(n.Namespace, TemporaryNamespace)
	return (hasSecret || isBare) && IsDigest(strings.TrimPrefix(n.Model, outgoing))
}
