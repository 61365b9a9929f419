package engine

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// minLend is the smallest useful value of Config.Lend, in bytes. A smaller number is a mistake.
const minLend = 100e6

// Config describes the node's engine. A change of any field needs a restart.
type Config struct {
	// Kind is ollama (the default), llama-server, openai or none. openai means any other OpenAI-compatible server. The
	// node translates requests between API formats if its engine lacks a route. With none, the node forwards all requests
	// to other nodes, and votes only if node.always_on is true or no node with an engine stays on.
	Kind cluster.EngineKind `yaml:"kind"`
	// URL is the address of a running engine. The default is http://127.0.0.1:11434 for ollama, and port 8080 or 9931
	// for llama-server. openai has no default. For an engine behind a reverse proxy with basic authentication, use
	// http://USER:PASSWORD@HOST:PORT.
	URL string `yaml:"url"`
	// Command is the path of an ollama or llama-server binary that the node starts itself on a private port, instead of
	// using URL.
	Command string `yaml:"command"`
	// ModelsDir is the engine's model folder. For an engine that the node starts, the default is "models" in the node's
	// data directory. For llama-server, the folder contains *.gguf files: a single model is loaded at startup, and several
	// are each loaded on their first request. For an Ollama in a container, set it to the host folder that holds its
	// models.
	ModelsDir string `yaml:"models_dir"`
	// Slots is the engine's concurrency: the number of requests that it serves at once. 0 means that it is reported by the
	// engine or probed.
	Slots int `yaml:"slots"`
	// Env is added to the environment of the engine that the node starts.
	Env map[string]string `yaml:"env"`
	// APIKey is sent to the engine as a bearer token, instead of the client's API key. "" sends none.
	APIKey APIKey `yaml:"api_key"`
	// Memory is how much memory (VRAM plus RAM) the cluster assumes this node has for models, such as 12GB. It may be
	// lower or higher than what the node detects. A larger model is not placed here, unless it is split. Default 0: what
	// the node detects.
	Memory cluster.Size `yaml:"memory" reload:"live"`
	// Lend is how much of this machine's memory may be used for split models, which fit on no single node, such as 12GB.
	// It needs llama.cpp's ggml-rpc-server. The node caches its part of such a model on disk for a day. Default 0: none.
	Lend cluster.Size `yaml:"lend" reload:"live"`
}

// APIKey is a secret. Printing or marshalling it gives a mask.
type APIKey string

// String returns a mask, or "" for no key.
func (k APIKey) String() string {
	if k == "" {
		return ""
	}
	return "********"
}

// GoString masks the key for the %#v verb.
func (k APIKey) GoString() string { return k.String() }

// MarshalText masks the key in JSON and YAML.
func (k APIKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// Validate returns an error for the operator if the configuration is invalid.
func (c Config) Validate() error {
	switch k := c.kind(); {
	case k == nil:
		return fmt.Errorf("engine.kind is %q: use ollama, llama-server, openai or none", c.Kind)
	case !c.HasEngine():
		if c.URL != "" || c.Command != "" {
			return errors.New("engine.kind is none, but engine.url or engine.command is set: remove one of them")
		}
	case c.Command != "" && k.start == nil:
		return fmt.Errorf("engine.kind is %s, but engine.command works only with ollama and llama-server: "+
			"run the server yourself and pass its URL with --engine-url", c.Kind)
	case c.URL == "" && k.defaultURL == "":
		return fmt.Errorf("engine.kind is %s, which has no default URL: pass the URL with --engine-url", c.Kind)
	}

	if c.URL != "" && c.Command != "" {
		return errors.New(
			"engine.url and engine.command are both set: use engine.url for an engine that is already running, or engine.command to have the node start one")
	}
	if c.Slots < 0 {
		return fmt.Errorf("engine.slots is %d: use the number of requests that the engine serves concurrently, or 0 to detect it", c.Slots)
	}
	if c.Lend != 0 && c.Lend < minLend {
		return fmt.Errorf("engine.lend is %s: use at least %s, or 0 to offer no memory for split models", c.Lend, cluster.Size(minLend))
	}
	if c.URL != "" {
		return validateURL(c.URL)
	}
	return nil
}

// validateURL checks engine.url. Its errors do not repeat the URL, which may have a password.
func validateURL(text string) error {
	u, err := url.Parse(text)

	// A special character in a password either breaks the URL, or ends the host early, so that USER:PASS is taken for HOST:PORT.
	// An @ at the start of a path segment is no sign of that.
	mayBeMisparsed := true
	if err == nil {
		mayBeMisparsed = strings.Contains(u.Host, ":") && u.User == nil && !strings.Contains(u.Path, "/@")
	}
	if strings.Contains(text, "@") && mayBeMisparsed {
		return errors.New(
			"engine.url seems to have a password with special characters: write / as %2F, # as %23, ? as %3F, % as %25 and a space as %20")
	}

	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return fmt.Errorf("engine.url is not a valid URL: write it like %s", DefaultURL)
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil || port == 0 {
		return errors.New("engine.url has an invalid port: use 1 to 65535")
	}
	return nil
}

// The parts of a URL that may be secrets. A long part of a path may be a token.
var (
	urlLogin = regexp.MustCompile(`(?s)^([a-zA-Z]+://)?.*@`)
	urlQuery = regexp.MustCompile(`(?s)([?#]).*`)
	urlToken = regexp.MustCompile(`/+[^/?#]{12,}`)
)

// Mask stands for a secret in messages.
const Mask = "(secret)"

// HideSecrets returns a URL with Mask for its user, password and query, and for the long parts of its path. The URL may be malformed.
func HideSecrets(address string) string {
	address = urlLogin.ReplaceAllString(address, "${1}"+Mask+"@")
	address = urlQuery.ReplaceAllString(address, "${1}"+Mask)
	return urlToken.ReplaceAllStringFunc(address, func(part string) string {
		isHost := strings.HasPrefix(part, "//")
		if isHost {
			return part
		}
		return "/" + Mask
	})
}
