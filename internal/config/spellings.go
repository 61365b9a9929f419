package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Version 0.2.0 left all values to the YAML library, which accepts more than the reader does. This file reads those spellings as it did,
// with a warning, so that an upgraded node still starts.

// newerSettings are the settings and sections that 0.2.0 lacked. A mistake in them stays an error.
var newerSettings = []string{"engines", "context.", "prompt_cache.", "history.", "cluster.secret", "cluster.founders"}

// tolerate turns a mistake that 0.2.0 accepted into a warning, which also says how the value is read. It returns the mistake in a newer
// setting.
func (r *reader) tolerate(node ast.Node, mistake error, result string) error {
	if r.strict || slices.ContainsFunc(newerSettings, func(prefix string) bool { return strings.HasPrefix(r.reading, prefix) }) {
		return mistake
	}
	text := fmt.Sprintf("%v; %s, as in version 0.2.0", mistake, result)
	if r.reading != "" {
		text = r.reading + ": " + text
	}
	r.warn(node, hideSecrets(text))
	return nil
}

// scalar reads a single value. If only 0.2.0 accepted its spelling, it returns that version's value.
func (r *reader) scalar(path string, node ast.Node, text string, setting reflect.Value) (any, error) {
	value, mistake := parseValue(path, text, setting)
	if mistake == nil {
		r.warnOfOctal(node, setting)
		return value, nil
	}
	clean, known := respell(text, setting)
	if !known {
		return nil, mistake
	}
	value, err := parseValue(path, clean, setting)
	if err != nil {
		return nil, mistake
	}
	return value, r.tolerate(node, mistake, "it is read as "+clean)
}

// respell returns the usual spelling of the value that 0.2.0 read from a text.
func respell(text string, setting reflect.Value) (clean string, known bool) {
	number := strings.ReplaceAll(text, "_", "")
	switch setting.Interface().(type) {
	case time.Duration:
		d, err := cluster.ParseDuration(text)
		return d.String(), err == nil
	case bool:
		b, err := strconv.ParseBool(text)
		return strconv.FormatBool(b), err == nil
	case int, int64:
		n, err := strconv.ParseFloat(number, 64)
		return strconv.FormatInt(int64(n), 10), err == nil && math.Abs(n) < 1<<63
	case float64:
		if n, err := strconv.ParseFloat(number, 64); err == nil {
			return ".inf", math.IsInf(n, 1)
		}
		n, err := strconv.ParseInt(number, 0, 64)
		return strconv.FormatInt(n, 10), err == nil
	}
	return "", false
}

var octal = regexp.MustCompile(`^\+?0+[1-7][0-7_]+$`)

// warnOfOctal warns of a number such as 010, which is ten since 0.3.0.
func (r *reader) warnOfOctal(node ast.Node, setting reflect.Value) {
	number, is := node.(*ast.IntegerNode)
	if !is || !octal.MatchString(number.Token.Value) {
		return
	}
	switch setting.Interface().(type) {
	case int, int64, float64:
		r.warn(node, fmt.Sprintf("%s is read as a decimal number, but version 0.2.0 read it as %v: remove the leading zero",
			r.reading, number.Value))
	}
}

// untag returns the value behind a tag.
func (r *reader) untag(n *ast.TagNode) (ast.Node, error) {
	switch tag := n.Start.Value; {
	case !strings.HasPrefix(tag, "!!") && (n.Value == nil || n.Value.GetToken().Type == token.ImplicitNullType):
		return nil, r.tolerate(n, errNeedsQuotes, "the value is ignored")
	case !strings.HasPrefix(tag, "!!"):
		return n.Value, r.tolerate(n, errNeedsQuotes, "its first word is ignored")
	case tag == "!!null":
		return nil, nil
	case tag == "!!binary":
		return r.decodeBinary(n)
	}
	return n.Value, nil
}

// decodeBinary returns the string that a !!binary tag holds in base64. Python writes its bytes that way.
func (r *reader) decodeBinary(n *ast.TagNode) (ast.Node, error) {
	scalar, is := n.Value.(ast.ScalarNode)
	if literal, isLiteral := n.Value.(*ast.LiteralNode); isLiteral {
		scalar = literal.Value
	}
	if !is {
		return n.Value, nil
	}
	decoded, _ := base64.StdEncoding.DecodeString(scalar.GetToken().Value) // 0.2.0 took the valid part
	text := ast.String(token.String(string(decoded), "", n.Start.Position))
	return text, r.tolerate(n, errors.New("write the value as plain text"), "it is decoded from base64")
}
