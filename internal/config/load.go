package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/input"
)

// The limits of a configuration file.
const (
	maxFile     = 1 << 20 // bytes, also with variables and aliases replaced
	maxMarks    = 20_000  // line breaks and punctuation marks of YAML; also the values, with aliases replaced
	maxDepth    = 16      // sections and lists within each other
	maxName     = 256     // bytes in the name before a colon
	maxMistakes = 20      // in one error; also the warnings about spellings
)

// Load reads a configuration file. Settings that it lacks keep their defaults. An empty path returns the defaults.
func Load(path string) (Config, error) {
	if path == "" {
		return Default(), nil
	}
	data, err := Read(path)
	if err != nil {
		return Default(), err
	}
	return Parse(path, data)
}

// Read returns the text of a configuration file, as UTF-8.
func Read(path string) ([]byte, error) {
	text, err := input.ReadFile(path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return text, nil
}

// Parse parses the text of a configuration file. Settings that it lacks keep their defaults. If a setting cannot be read, the error has all
// mistakes with their places, also those that Validate finds.
func Parse(path string, data []byte) (Config, error) {
	c := Default()
	text, err := expand(input.Text(data))
	if err != nil {
		return c, fmt.Errorf("read configuration %s: %w", path, err)
	}
	documents, err := parseYAML(path, text)
	if err != nil || len(documents) == 0 {
		return c, err
	}
	r := newReader(path, &c, documents[0])
	r.section("", documents[0], reflect.ValueOf(&c).Elem())
	if r.overLimit != nil {
		return Default(), r.overLimit
	}
	if len(documents) > 1 {
		r.warn(documents[1], `everything after the second "---" has no effect: remove that line`)
	}
	r.warnOfRetired()
	c.keepEarlierValues()
	c.Tidy()
	c.warnOfEnginePath()
	c.warnOfMisread()
	if r.mistakes != nil {
		return c, inOrder(path, append(r.mistakes, c.mistakes()...))
	}
	return c, nil
}

// variable matches a variable, or a comment, in which expand replaces nothing. A "#" that has a quote after it may be inside a text.
var variable = regexp.MustCompile(`(?m)^[ \t]*#.*$|[ \t]#[^"'\n]*$|\$\{[A-Za-z_][A-Za-z0-9_]*\}`)

// expand replaces every ${VAR}. A variable that is not set is an error, because an empty secret could let everybody in.
func expand(data []byte) ([]byte, error) {
	var missing []string
	size := len(data)
	expanded := variable.ReplaceAllFunc(data, func(m []byte) []byte {
		if m[0] != '$' {
			return m
		}
		name := string(m[2 : len(m)-1])
		value, ok := os.LookupEnv(name)
		if !ok && len(missing) < maxMistakes && !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
		if size += len(value); size > maxFile {
			return nil
		}
		return bytes.TrimRight([]byte(value), "\r\n") // a secret that came from a file often ends with a line break
	})
	if missing != nil {
		return nil, fmt.Errorf("environment variable %.200s is not set", strings.Join(missing, ", "))
	}
	if size > maxFile {
		return nil, fmt.Errorf("with its variables expanded, it is larger than %d bytes: is it the right file?", maxFile)
	}
	return expanded, nil
}

// inOrder joins the first mistakes, in the order of the file.
func inOrder(file string, all []error) error {
	place := func(err error) (line, column int) {
		_, _ = fmt.Sscanf(strings.TrimPrefix(err.Error(), file), ":%d:%d:", &line, &column) // 0 if the setting is not in the file
		return line, column
	}
	slices.SortStableFunc(all, func(a, b error) int {
		la, ca := place(a)
		lb, cb := place(b)
		return cmp.Or(cmp.Compare(la, lb), cmp.Compare(ca, cb))
	})
	if len(all) > maxMistakes {
		all = append(all[:maxMistakes], fmt.Errorf("%s has %d more errors", file, len(all)-maxMistakes))
	}
	return errors.Join(all...)
}
