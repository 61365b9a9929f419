package config

import (
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The greatest values that a node uses. People write greater ones for "no limit", and those would overflow in sums and products.
const (
	longest   = 50 * 365 * 24 * time.Hour
	mostBytes = 1 << 50
	mostCount = 100_000_000
)

// parseValue reads the text of a single value. The result can be converted to the type of the setting.
func parseValue(path, text string, setting reflect.Value) (any, error) {
	if setting.Kind() == reflect.String {
		return text, nil
	}
	text = strings.TrimSpace(text)
	switch setting.Interface().(type) {
	case time.Duration:
		d, err := cluster.ParseUsualDuration(text)
		return min(d, longest), err
	case cluster.Size:
		return cluster.ParseSize(text)
	case cluster.Tokens:
		return cluster.ParseTokens(text)
	case cluster.Replicas:
		return cluster.ParseReplicas(strings.ToLower(text))
	case bool:
		return parseBool(text)
	case float64:
		n, err := parseNumber(text)
		return min(n, mostCount), err
	case int64: // all such settings are bytes, or bytes a second
		n, err := parseBytes(text, strings.HasSuffix(path, "bandwidth") || path == "models.check_rate")
		return min(n, mostBytes), err
	}
	if strings.HasSuffix(path, "_percent") {
		text = strings.TrimSpace(strings.TrimSuffix(text, "%"))
	}
	parse := ParseCount
	if path == "context.max" || path == "context.models" {
		parse = parseWindow
	}
	n, err := parse(text)
	return min(n, mostCount), err
}

// ParseCount reads a whole number in a setting or a flag. As in a quota, k stands for a thousand and M for a million.
func ParseCount(text string) (int64, error) {
	text = strings.TrimSpace(text)
	if n, err := cluster.ParseTokens(text); err == nil && strings.ContainsAny(text, "kKM") {
		return int64(n), nil
	}
	return parseWhole(text)
}

// parseWindow reads the size of a context window in tokens. As on a model card, 32k means 32,768.
func parseWindow(text string) (int64, error) {
	if n, err := parseWhole(text); err == nil {
		return n, nil
	}
	tokens, err := cluster.ParseTokens(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%.40q is not a context length: write a number of tokens, such as 32768 or 32k", text)
	case strings.HasSuffix(text, "M"):
		return int64(tokens) * 1024 * 1024 / 1_000_000, nil
	case strings.ContainsAny(text, "kK"):
		return int64(tokens) * 1024 / 1000, nil
	}
	return int64(tokens), nil
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, fmt.Errorf("%.40q is neither true nor false", text)
}

var (
	decimalComma   = regexp.MustCompile(`^[0-9]+,[0-9]{1,2}$|^0,[0-9]+$`)
	thousandsOrNot = regexp.MustCompile(`^[1-9][0-9]{0,2}[,.][0-9]{3}$`)
)

// parseNumber reads a number. It may have a decimal comma or a percent sign.
func parseNumber(text string) (float64, error) {
	number, percent := strings.CutSuffix(text, "%")
	number = strings.ReplaceAll(strings.TrimSpace(number), "_", "")
	if decimalComma.MatchString(number) {
		number = strings.Replace(number, ",", ".", 1)
	}
	if strings.EqualFold(number, ".inf") {
		return mostCount, nil
	}
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		return 0, fmt.Errorf("%.40q is not a number: write it like 1000 or 0.5", text)
	}
	if percent {
		n /= 100
	}
	return n, nil
}

func parseWhole(text string) (int64, error) {
	for _, base := range []int{10, 0} { // 010 is ten, and 0x10 is sixteen
		if n, err := strconv.ParseInt(text, base, 64); err == nil {
			return n, nil
		}
	}
	if thousandsOrNot.MatchString(text) {
		return 0, fmt.Errorf("%q could be a decimal or have a thousands separator: use only digits", text)
	}
	n, err := parseNumber(text)
	if err != nil || n != math.Trunc(n) || math.Abs(n) >= 1<<63 || strings.HasSuffix(text, "%") {
		return 0, fmt.Errorf("%.40q is not a whole number", text)
	}
	return int64(n), nil
}

var (
	perSecond = regexp.MustCompile(`(?i) ?(/ ?s(ec(ond)?)?|ps)$`)
	bitUnit   = regexp.MustCompile(`(?i:bits?(?: ?/ ?s|ps)?)$|bps$`)
)

// parseBytes reads a number of bytes, with or without a unit. A rate may end in "/s", and may be in bits.
func parseBytes(text string, rate bool) (int64, error) {
	if n, err := parseWhole(text); err == nil {
		return n, nil
	}
	amount, divisor := text, cluster.Size(1)
	if rate && bitUnit.MatchString(text) {
		amount, divisor = bitUnit.ReplaceAllString(text, "B"), 8
	} else if rate {
		amount = perSecond.ReplaceAllString(text, "")
	}
	size, err := cluster.ParseSize(amount)
	if err == nil && rate && !strings.HasSuffix(amount, "B") {
		return 0, fmt.Errorf("%.40q may be bits or bytes: write it like 100Mbit/s or 12MB/s", text)
	}
	return int64(size / divisor), err
}
