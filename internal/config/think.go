package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// ThinkOf returns the default for thinking of an alias in any spelling, or "" if it has none.
func (s Schedule) ThinkOf(alias string) dialect.Think {
	think, _ := entryForModel(s.Think, alias)
	return think
}

// validateThink finds the defaults that belong to no alias. Such a default would take effect unnoticed with a later alias of that name.
func (s Schedule) validateThink(f *findings) {
	for _, alias := range slices.Sorted(maps.Keys(s.Think)) {
		_, exists := entryForModel(s.Aliases, alias)
		f.addIf(!exists, "schedule.think.%s needs an alias, with a name that no model has: set schedule.aliases.NAME first and then "+
			"schedule.think.NAME, both in the cluster's settings or both in the configuration file", alias)
	}
}

// entryForModel returns the entry of a map under any spelling of a model's name.
func entryForModel[V any](entries map[string]V, model string) (entry V, found bool) {
	for name, value := range entries {
		if cluster.CanonicalModel(name) == cluster.CanonicalModel(model) {
			return value, true
		}
	}
	return entry, false
}

// parseThink reads a level, or any spelling of true or false.
func parseThink(text string) (dialect.Think, error) {
	word := strings.ToLower(strings.TrimSpace(text))
	if on, err := parseBool(word); err == nil {
		return dialect.Think(strconv.FormatBool(on)), nil
	}
	if level := dialect.Think(word); slices.Contains(dialect.ThinkLevels, level) {
		return level, nil
	}
	return "", fmt.Errorf("%.40q is not a value for think: use false, true, low, medium or high", text)
}
