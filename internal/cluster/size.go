package cluster

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Size is a number of bytes. Its text has a unit, such as 12GB.
type Size int64

// sizeUnits has the prefixes of the units, from the first power of 1000 to the fourth.
const sizeUnits = "kMGT"

// ParseSize reads a number with one of the units B, kB, MB, GB, TB, or KiB, MiB, GiB, TiB. Case does not matter, and the B may be
// missing: 12G, 8Gi. Only 0 needs no unit.
func ParseSize(text string) (Size, error) {
	number, unit, hasUnit := cutSizeUnit(text)

	// A comma counts as a decimal point only before fewer than three digits, because 1,500 may be 1.5 or 1500.
	if whole, fraction, hasComma := strings.Cut(number, ","); hasComma && len(fraction) < 3 {
		number = whole + "." + fraction
	}

	count, err := strconv.ParseFloat(number, 64)
	bytes := count * unit
	if err == nil && bytes != 0 && !hasUnit {
		return 0, fmt.Errorf("%.40q has no unit: write it like 12GB", text)
	}

	// NaN fails both comparisons, so it is refused too.
	inRange := bytes >= 0 && bytes < math.MaxInt64
	if err != nil || !inRange {
		return 0, fmt.Errorf("%.40q is not a size: write it like 12GB", text)
	}
	return Size(bytes), nil
}

// cutSizeUnit splits a text such as "8 GiB" into its number and the bytes of its unit. Without a unit, that is one byte.
func cutSizeUnit(text string) (number string, unit float64, hasUnit bool) {
	number = strings.ToLower(strings.TrimSpace(text))
	number, hasUnit = strings.CutSuffix(number, "b")

	base := 1000.0
	number, isBinary := strings.CutSuffix(number, "i")
	if isBinary {
		base = 1024
	}

	for i, prefix := range strings.ToLower(sizeUnits) {
		if rest, found := strings.CutSuffix(number, string(prefix)); found {
			return strings.TrimSpace(rest), math.Pow(base, float64(i+1)), true
		}
	}
	return strings.TrimSpace(number), 1, hasUnit
}

// String returns the size in the largest unit of which it is a whole number.
func (s Size) String() string {
	if s == 0 {
		return "0"
	}

	power := 0
	for s%1000 == 0 && power < len(sizeUnits) {
		s /= 1000
		power++
	}

	if power == 0 {
		return fmt.Sprintf("%dB", int64(s))
	}
	return fmt.Sprintf("%d%cB", int64(s), sizeUnits[power-1])
}

// FormatSize formats the bytes of a file, a disk or a transfer with the digits of `ollama list`, such as "4.9 GB" or "274 MB".
// A GB has 1,000,000,000 bytes, and from 10 on the decimals are cut off.
func FormatSize(bytes int64) string {
	number, unit := inThousands(bytes)
	if number < 10 {
		return FormatPreciseSize(bytes)
	}
	return fmt.Sprintf("%d %s", int64(number), unit)
}

// FormatPreciseSize is FormatSize with one decimal, for a sentence that compares sizes which may be close.
func FormatPreciseSize(bytes int64) string {
	if bytes < 1000 {
		return fmt.Sprintf("%d B", max(bytes, 0))
	}
	number, unit := inThousands(bytes)
	return fmt.Sprintf("%.1f %s", number, unit)
}

// inThousands converts bytes to the largest decimal unit of which they make at least one.
func inThousands(bytes int64) (number float64, unit string) {
	number = float64(bytes)
	unit = "B"
	for _, prefix := range sizeUnits {
		if number < 1000 {
			break
		}
		number /= 1000
		unit = string(prefix) + "B"
	}
	return number, unit
}

// FormatMemory formats bytes of VRAM or RAM in the binary units in which they are sold, such as "12 GiB", "4.7 GiB" or "300 MiB".
func FormatMemory(bytes int64) string {
	mebibytes := math.Ceil(float64(max(bytes, 0)) / (1 << 20))
	if mebibytes < 1000 {
		return fmt.Sprintf("%.0f MiB", mebibytes)
	}
	number := fmt.Sprintf("%.1f", float64(bytes)/(1<<30))
	return strings.TrimSuffix(number, ".0") + " GiB"
}

// MarshalYAML writes the text.
func (s Size) MarshalYAML() ([]byte, error) { return []byte(s.String()), nil }
