package availability

import (
	"fmt"
	"strings"
)

// readHours is parseHours for a stored value. Versions up to 0.5.0 read only three letters of the first and the last day. A value
// that only they accepted keeps its meaning, so that an upgraded node still starts, and still leaves those hours to its owner.
func readHours(text string) (hours, error) {
	h, err := parseHours(text)
	if err == nil {
		return h, nil
	}

	days, clock, _ := strings.Cut(strings.TrimSpace(text), " ")
	first, last, isRange := strings.Cut(days, "-")
	if !isRange {
		last = first
	}

	abbreviated := fmt.Sprintf("%.3s-%.3s %s", first, last, clock)
	legacy, legacyErr := parseHours(abbreviated)
	if legacyErr != nil {
		return h, err
	}
	return legacy, nil
}
