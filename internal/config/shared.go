package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// FromCluster is the source of a value that the cluster keeps.
const FromCluster = "cluster"

// CheckShared returns the mistakes in the settings that a cluster would keep.
func CheckShared(all cluster.Settings) error {
	nodes := map[cluster.NodeID]bool{}
	for _, s := range all {
		nodes[s.Node] = true
	}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		c := Default()
		c.Node.Name, c.Node.DataDir = "any", "any" // a service may have no home folder
		for _, s := range all.For(id) {
			if err := c.adopt(s); err != nil {
				return err
			}
		}
		c.Sources = nil
		var f findings
		f.join(c.Validate())
		c.checkAmounts(&f)
		c.checkAddresses(&f)
		if len(f) > 0 {
			return f[0]
		}
	}
	return nil
}

// WithShared returns a valid configuration with the cluster's values in the place of its defaults. Its Ignored field lists the values
// that could not be applied.
func (c Config) WithShared(all cluster.Settings) Config {
	next := c.adoptAll(all, func(Config) error { return nil })
	if next.Validate() != nil { // a value contradicts another setting in the file
		next = c.adoptAll(all, Config.Validate)
	}
	return next
}

func (c Config) adoptAll(all cluster.Settings, check func(Config) error) Config {
	c.Ignored = map[string]string{}
	for _, s := range all {
		next := c
		err := next.adopt(s)
		if err == nil {
			err = check(next)
		}
		if err != nil {
			c.Ignored[s.Name] = err.Error()
			continue
		}
		c = next
	}
	return c
}

// adopt sets one value, unless the file or a flag has set it. It copies the maps that it changes.
func (c *Config) adopt(s cluster.Setting) error {
	info, key, err := FindShared(s)
	if err != nil {
		return err
	}
	value, err := parseShared(info, s)
	if err != nil {
		return fmt.Errorf("%s: %s", s.Name, hideSecrets(err.Error()))
	}
	setting := c.setting(info.Path)
	local := LocalSource(c.Sources[info.Path])
	own := setting
	if info.Entries {
		own = entryOf(info, setting, key)
	}
	if local != "" && own.IsValid() {
		if equal(own, value) {
			return nil
		}
		return errors.New("it is overridden by " + local)
	}
	if info.Entries {
		value = withEntry(setting, key, value)
	}
	setting.Set(value)
	sources := Sources{}
	maps.Copy(sources, c.Sources)
	sources[info.Path] = strings.TrimSuffix(FromCluster+" and "+local, " and ")
	c.Sources = sources
	return nil
}

// LocalSource returns the place in a file or the flag that a source names, or "". A map may also have entries from the cluster.
func LocalSource(source string) string {
	if source == FromCluster {
		return ""
	}
	return strings.TrimPrefix(source, FromCluster+" and ")
}

func entryOf(info Shared, entries reflect.Value, key string) reflect.Value {
	for name, value := range entries.Seq2() {
		if info.SameEntry(name.String(), key) {
			return value
		}
	}
	return reflect.Value{}
}

func withEntry(entries reflect.Value, key string, value reflect.Value) reflect.Value {
	all := reflect.MakeMap(entries.Type())
	for name, old := range entries.Seq2() {
		all.SetMapIndex(name, old)
	}
	all.SetMapIndex(reflect.ValueOf(key), value)
	return all
}

// parseShared reads a value. Only a list in brackets is YAML. It expands no ${VAR}, which would reveal other machines' environments.
func parseShared(info Shared, s cluster.Setting) (reflect.Value, error) {
	var scratch Config
	value := scratch.setting(info.Path)
	if info.Entries {
		value = reflect.New(value.Type().Elem()).Elem()
	}
	if !s.Secret() && (strings.Contains(s.Value, "://") || tokenInText.MatchString(s.Value)) {
		return value, errors.New("this setting takes no URL, API key or token")
	}
	var node ast.Node = ast.String(token.String(s.Value, s.Value, &token.Position{Line: 1, Column: 1}))
	if value.Kind() == reflect.Slice && strings.HasPrefix(s.Value, "[") {
		documents, err := parseYAML("", []byte(s.Value))
		if err != nil || len(documents) != 1 {
			return value, errors.New("write a list, such as a,b or [a, b]")
		}
		node = documents[0]
	}
	r := newReader("", &scratch, node)
	r.strict = true
	err := r.value(info.Path, node, value)
	scratch.Tidy()
	return value, err
}
