package cluster

import "slices"

// A key's bar from reserves is stored as one more pattern in Key.Models and Person.Models. So the State needs no new format, and an older
// node keeps the bar through invitations, backups and restores. Such a node uses no fallback provider, and takes the key as one for some models.

// BarPattern stands for the bar. It matches no model.
const BarPattern = "!reserve"

// barredFromAll is stored for a barred key for all models. Its order tells it from a barred key for the pattern "*".
var barredFromAll = []string{BarPattern, "*"}

// JoinBar returns the patterns to store for a key.
func JoinBar(models []string, barred bool) []string {
	switch {
	case !barred:
		return models
	case len(models) == 0:
		return slices.Clone(barredFromAll)
	}
	return append(slices.Clip(models), BarPattern)
}

// SplitBar is the reverse of JoinBar.
func SplitBar(stored []string) (models []string, barred bool) {
	switch last := len(stored) - 1; {
	case slices.Equal(stored, barredFromAll):
		return nil, true
	case last > 0 && stored[last] == BarPattern:
		return stored[:last:last], true
	}
	return stored, false
}
