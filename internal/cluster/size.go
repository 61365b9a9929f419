package cluster

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Size is a number of bytes. Its text has a unit, such as 12GB.
type Size int64

const sizeUnits = "kMGT"

// ParseSize reads a number with one of the units B, kB, MB, GB, TB, or KiB, MiB, GiB, TiB. Case does not matter, and the B may be
// missing: 12G, 8Gi. Only 0 needs no unit.
func ParseSize(text string) (Size, error) {
	number, bytes := strings.CutSuffix(strings.ToLower(strings.TrimSpace(text)), "b")
	number, binary := strings.CutSuffix(number, "i")
	power := 0
	if number != "" {
		power = 1 + strings.IndexByte(strings.ToLower(sizeUnits), number[len(number)-1])
	}
	if power > 0 {
		number = number[:len(number)-1]
	}
	base := 1000.
	if binary {
		base = 1024
	}
	number = strings.TrimSpace(number)
	if whole, fraction, has := strings.Cut(number, ","); has && len(fraction) < 3 { // 1,500 may be 1.5 or 1500
		number = whole + "." + fraction
	}
	n, err := strconv.ParseFloat(number, 64)
	n *= math.Pow(base, float64(power))
	if err == nil && n != 0 && !bytes && power == 0 {
		return 0, fmt.Errorf("%.40q has no unit: write it like 12GB", text)
	}
	if err != nil || !(n >= 0 && n < math.MaxInt64) { // NaN is neither
		return 0, fmt.Errorf("%.40q is not a size: write it like 12GB", text)
	}
	return Size(n), nil
}

// String returns the size in the largest unit of which it is a whole number.
func (s Size) String() string {
	if s == 0 {
		return "0"
	}
	power := 0
	for ; s%1000 == 0 && power < len(sizeUnits); power++ {
		s /= 1000
	}
	if power == 0 {
		return fmt.Sprintf("%dB", int64(s))
	}
	return fmt.Sprintf("%d%cB", int64(s), sizeUnits[power-1])
}

// FormatSize returns a human-readable number of bytes, such as "4.9 GB". A GB has 1,000,000,000 bytes, as in Ollama's own texts.
func FormatSize(bytes int64) string {
	if bytes < 1000 {
		return fmt.Sprintf("%d B", max(bytes, 0))
	}
	number, unit := float64(bytes)/1000, 0
	for number >= 999.95 && sizeUnits[unit] != 'G' { // else it would be rounded to 1000.0
		number, unit = number/1000, unit+1
	}
	return fmt.Sprintf("%.1f %cB", number, sizeUnits[unit])
}

// MarshalYAML writes the text.
func (s Size) MarshalYAML() ([]byte, error) { return []byte(s.String()), nil }
