package cluster

import "slices"

// A key that must not use fallback providers is "barred". That is stored as one more pattern in Key.Models and UserRights.Models.
// States and backups contain that pattern, so it must not change.

// BarPattern is the pattern that marks a key as barred from fallback providers. It matches no model.
const BarPattern = "!reserve"

// barredFromAll is stored for a barred key that may use all models. Its order distinguishes it from a barred key with the pattern "*".
var barredFromAll = []string{BarPattern, "*"}

// JoinNoFallback returns the patterns to store for a key.
func JoinNoFallback(models []string, barred bool) []string {
	switch {
	case !barred:
		return models
	case len(models) == 0:
		return slices.Clone(barredFromAll)
	}
	return append(slices.Clip(models), BarPattern)
}

// SplitNoFallback is the reverse of JoinNoFallback.
func SplitNoFallback(stored []string) (models []string, barred bool) {
	if slices.Equal(stored, barredFromAll) {
		return nil, true
	}

	last := len(stored) - 1
	if last > 0 && stored[last] == BarPattern {
		return slices.Clip(stored[:last]), true
	}
	return stored, false
}
