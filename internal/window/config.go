package window

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Config says how large the context windows of this node's Ollama may grow.
type Config struct {
	// Enabled lets the node load a model with a larger context window when a prompt needs it and memory allows, and lets
	// requests with different num_ctx values share the loaded model. With false, Ollama's own context length applies.
	// Default true.
	Enabled bool `yaml:"enabled"`
	// Max is the largest context window to grow to, in tokens. It never lowers Ollama's default or a request's num_ctx.
	// Default 0: 65536, and more for a prompt that needs it, as far as the window fits into a discrete GPU's free VRAM.
	Max int `yaml:"max"`
	// Models replaces max for single models, such as {"qwen3:8b": 131072}. With 0, a model's context window never grows.
	// Default none.
	Models map[string]int `yaml:"models"`
}

// Default returns the defaults.
func Default() Config { return Config{Enabled: true} }

// defaultMax stands in for a Max of 0.
const defaultMax = 65536

// largestSetting bounds the settings, in tokens.
const largestSetting = 1 << 24

// Validate returns an error for the operator if the configuration is invalid.
func (c Config) Validate() error {
	if c.Max < 0 || c.Max > largestSetting {
		return fmt.Errorf("context.max is %d: use 1 to %d tokens, such as 65536, or 0 for the default", c.Max, largestSetting)
	}

	seen := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(c.Models)) {
		if tokens := c.Models[name]; tokens < 0 || tokens > largestSetting {
			return fmt.Errorf("context.models has %d for %q: use 0 to %d tokens, such as 32768", tokens, name, largestSetting)
		}

		key := cluster.CanonicalModel(name)
		if other, twice := seen[key]; twice {
			return fmt.Errorf("context.models has %q and %q, which are the same model: remove one", other, name)
		}
		seen[key] = name
	}
	return nil
}

// Canonical returns the configuration with its model names in the form of cluster.CanonicalModel.
func (c Config) Canonical() Config {
	models := make(map[string]int, len(c.Models))
	for name, tokens := range c.Models {
		models[cluster.CanonicalModel(name)] = tokens
	}
	c.Models = models
	return c
}

// MaxFor returns the largest window that a model may grow to, and whether somebody has set that. The configuration must be canonical.
func (c Config) MaxFor(held cluster.Model) (tokens int, isSet bool) {
	if tokens, isSet := c.Models[cluster.CanonicalModel(held.Name)]; isSet {
		return tokens, true
	}
	return cmp.Or(c.Max, defaultMax), c.Max > 0
}

// LimitOf returns what keeps a model's window from growing beyond its MaxContext. trained is the model's own context length.
// The configuration must be canonical.
func (c Config) LimitOf(held cluster.Model, trained int) cluster.Cause {
	_, hasOwnMax := c.Models[cluster.CanonicalModel(held.Name)]
	most, _ := c.MaxFor(held)
	switch {
	case held.MaxContext >= trained:
		return cluster.CauseModelsContext
	case held.MaxContext < most:
		return cluster.CauseLacksMemory
	case hasOwnMax:
		return cluster.CauseContextModels
	}
	return cluster.CauseContextMax
}
