package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/ast"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// readEngines reads the list of engines beside the main one.
func (r *reader) readEngines(node ast.Node) error {
	list, ok := node.(*ast.SequenceNode)
	if !ok {
		return errors.New("write a list, such as [{name: vllm, url: \"http://127.0.0.1:8000\"}]; the main engine is called engine")
	}

	for i, item := range list.Values {
		entry, err := r.readEngine(item)
		if err != nil {
			r.config.Engines = nil
			return fmt.Errorf("entry %d: %w", i+1, err)
		}
		r.config.Engines = append(r.config.Engines, entry)
	}
	return nil
}

// readEngine reads one entry of that list.
func (r *reader) readEngine(node ast.Node) (other engine.Other, err error) {
	entries, err := r.readEntries(node)
	if errors.Is(err, errNoMapping) {
		return other, errors.New("write its settings with their names, such as {name: vllm, url: \"http://127.0.0.1:8000\"}")
	}
	if err != nil {
		return other, err
	}

	// The setting reserve may also be called fallback. An entry may use both names, if their values agree.
	fields := settingsOf(reflect.ValueOf(&other).Elem())
	fields["fallback"] = fields["reserve"]
	var fallbackValues []bool

	for _, e := range entries {
		field, known := fields[e.name]
		if !known {
			names := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
			return other, fmt.Errorf("unknown setting %.40s: use %s", afterName.ReplaceAllString(e.name, "..."), names)
		}
		if err := r.readValue("engine."+e.name, e.value, field); err != nil {
			return other, fmt.Errorf("%s: %w", e.name, err)
		}
		r.warnOfZero(e, field)
		if e.name == "fallback" || e.name == "reserve" {
			fallbackValues = append(fallbackValues, other.Fallback)
		}
	}

	if slices.Contains(fallbackValues, !other.Fallback) {
		return other, errors.New("fallback and reserve are two names of one setting, but their values differ: remove reserve")
	}
	if strings.HasSuffix(strings.TrimRight(other.URL, "/ "), "/api") {
		r.readAPIPath(node, &other)
	}
	return other, nil
}

// zeroAdvice has the settings of an entry in which 0 looks like "none", but means the default.
var zeroAdvice = map[string]string{
	"max_wait": fmt.Sprintf("max_wait is 0, which means the default of %v: write 1ms to use the provider without waiting",
		cluster.DefaultMaxWait),
	"timeout": "timeout is 0, which means the default: write 24h for the longest timeout",
}

// warnOfZero warns if an engine's setting is an explicit 0 that means the default.
func (r *reader) warnOfZero(e entry, field reflect.Value) {
	if advice, has := zeroAdvice[e.name]; has && field.IsZero() && e.value.Type() != ast.NullType {
		r.warn(e.value, "engines: "+advice)
	}
}

// readAPIPath removes /api from the URL of an Ollama. For other engines it only warns, because OpenRouter's routes really are below /api.
func (r *reader) readAPIPath(node ast.Node, other *engine.Other) {
	base := strings.TrimSuffix(engine.TidyURL(other.URL), "/api")
	kind := cluster.EngineKind(strings.ToLower(string(other.Kind)))
	hasOllamaRoutes := kind != "" && engine.Config{Kind: kind}.Can().AnyRoute
	hasOllamaPort := strings.HasSuffix(base, ":"+netx.OllamaPort)
	if hasOllamaPort || (hasOllamaRoutes && !strings.HasPrefix(base, "https:")) {
		other.URL = base
		return
	}

	r.warn(node, "engines: url ends in /api: remove that if the engine is an Ollama, or else add /v1")
}

// bearer matches the beginning of an Authorization header, which people copy together with the key.
var bearer = regexp.MustCompile(`^(?i)bearer +`)

func tidyKey(key engine.APIKey) engine.APIKey {
	return engine.APIKey(bearer.ReplaceAllString(strings.TrimSpace(string(key)), ""))
}

// tidyEngines normalizes the entries of engines. An entry with a URL and without a name is named after its host and port.
func (c *Config) tidyEngines() {
	for i := range c.Engines {
		e := &c.Engines[i]
		e.URL = engine.TidyURL(e.URL)
		e.APIKey = tidyKey(e.APIKey)
		e.Kind = cluster.EngineKind(strings.ToLower(strings.TrimSpace(string(e.Kind))))
		e.Command = input.Path(e.Command)
		e.ModelsDir = input.Path(e.ModelsDir)

		e.Name = strings.TrimSpace(e.Name)
		if e.Name == "" && e.URL != "" {
			e.Name = engine.DefaultName("", e.URL)
		}
	}
}

// maskedEngines returns a copy of the entries without their secrets. An APIKey masks itself when it is printed.
func maskedEngines(entries []engine.Other) []engine.Other {
	entries = slices.Clone(entries)
	for i := range entries {
		e := &entries[i]
		e.URL = engine.HideSecrets(e.URL)
		e.Command = hideArguments(e.Command)

		e.Env = maps.Clone(e.Env)
		for name := range e.Env {
			e.Env[name] = engine.Mask
		}
		hideMisplaced(reflect.ValueOf(e).Elem())
	}
	return entries
}

// checkEngines finds the entries of engines that cannot work on this machine now.
func (c Config) checkEngines(f *findings) {
	for i, e := range c.Engines {
		at := fmt.Sprintf("engines: entry %d: ", i+1)
		f.join(checkProgram(at+"command", e.Command), checkFolder(at+"models_dir", e.ModelsDir))

		secrets := slices.Collect(maps.Values(e.Env))
		secrets = append(secrets, e.URL, string(e.APIKey))
		masked := slices.ContainsFunc(secrets, isMask)
		f.addIf(masked, "%sit contains the mask that `config show` prints for a secret: replace it with the real value", at)
	}
}

// isMask reports whether a value has what `config show` prints in the place of a secret.
func isMask(v string) bool {
	maskedKey := engine.APIKey("any").String()
	return strings.Contains(v, engine.Mask) || v == maskedKey
}
