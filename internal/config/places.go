package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// Sources says where each setting that is not a default comes from: a place such as "config.yaml:3:5", or a flag such as "--listen". Its keys are paths
// such as "api.listen".
type Sources map[string]string

// of returns the source of a setting, or else the source of its section. It returns "" for a default.
func (s Sources) of(path string) string {
	for ; path != ""; path = path[:max(0, strings.LastIndex(path, "."))] {
		if from := s[path]; from != "" {
			return from
		}
	}
	return ""
}

// Changes returns the paths of the settings that differ, sorted.
func Changes(a, b Config) (paths []string) {
	var compare func(path string, a, b reflect.Value)
	compare = func(path string, a, b reflect.Value) {
		if a.Kind() != reflect.Struct {
			if !equal(a, b) {
				paths = append(paths, path)
			}
			return
		}
		others := settingsOf(b)
		for name, f := range settingsOf(a) {
			compare(strings.TrimPrefix(path+"."+name, "."), f, others[name])
		}
	}
	compare("", reflect.ValueOf(a), reflect.ValueOf(b))
	slices.Sort(paths)
	return paths
}

// equal compares two settings. An empty list equals a missing one.
func equal(a, b reflect.Value) bool {
	if kind := a.Kind(); (kind == reflect.Slice || kind == reflect.Map) && a.Len() == 0 && b.Len() == 0 {
		return true
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}

// live has the settings and sections that take effect at once. All others need a restart.
var live = []string{
	"node.labels", "api.cors", "engine.lend", "engine.memory", "gateway.max_body_bytes", "gateway.resume", "gateway.stall", "gateway.queue", "schedule", "sleep",
	"models.replicas", "models.repair_after", "models.preload", "models.disk_reserve_bytes", "models.check_rate", "models.check_every",
	"access.limits", "fault", "telemetry.log_level",
}

// Live reports whether a changed setting takes effect at once.
func Live(path string) bool {
	return slices.ContainsFunc(live, func(l string) bool { return path == l || strings.HasPrefix(path, l+".") })
}

// finder finds the place of every setting in a file, and every mistake.
type finder struct {
	file     string
	sources  Sources
	read     Config // the settings without mistakes, for Validate
	mistakes []error
}

// findSettings finds the places and mistakes in a file's text. Parse takes the values themselves from the library's decoder.
func findSettings(file string, text []byte) *finder {
	r := &finder{file: file, sources: Sources{}, read: Default()}
	parsed, err := parser.ParseBytes(text, 0)
	if err != nil || len(parsed.Docs) == 0 || parsed.Docs[0].Body == nil {
		return r // the decoder returns the error
	}
	r.section("", parsed.Docs[0].Body, reflect.ValueOf(&r.read).Elem())
	return r
}

// section reads a section of the file into a struct.
func (r *finder) section(path string, node ast.Node, into reflect.Value) {
	var values []*ast.MappingValueNode
	switch n := node.(type) {
	case *ast.MappingNode:
		values = n.Values
	case *ast.MappingValueNode:
		values = []*ast.MappingValueNode{n}
	case *ast.NullNode, *ast.CommentGroupNode:
		return // an empty section
	default:
		r.wrong(node, fmt.Sprintf("%s is a section: write its settings below it, indented", path))
		return
	}
	fields := settingsOf(into)
	for _, v := range values {
		name := v.Key.String()
		field, known := fields[name]
		at := strings.TrimPrefix(path+"."+name, ".")
		switch {
		case !known && v.Key.IsMergeKey():
		case !known:
			r.wrong(v.Key, fmt.Sprintf("there is no setting %s: use %s", at, strings.Join(slices.Sorted(maps.Keys(fields)), ", ")))
		case field.Kind() == reflect.Struct:
			r.section(at, v.Value, field)
		default:
			r.sources[at] = r.place(v.Key)
			value := reflect.New(field.Type())
			err := yaml.NodeToValue(v.Value, value.Interface(), yaml.CustomUnmarshaler(readDuration))
			switch {
			case err == nil:
				field.Set(value.Elem())
			case errors.As(err, new(*yaml.TypeError)):
				r.wrong(v.Value, fmt.Sprintf("%s is %s: %s", at, v.Value, kindOf(field.Type())))
			case v.Value.Type() != ast.AliasType:
				r.wrong(v.Value, at+": "+messageOf(err))
			}
		}
	}
}

// settingsOf returns the fields of a section, by their names in the file.
func settingsOf(section reflect.Value) map[string]reflect.Value {
	all := map[string]reflect.Value{}
	for _, f := range reflect.VisibleFields(section.Type()) {
		if name := f.Tag.Get("yaml"); !f.Anonymous && name != "-" {
			all[name] = section.FieldByIndex(f.Index)
		}
	}
	return all
}

func (r *finder) place(node ast.Node) string {
	at := node.GetToken().Position
	return fmt.Sprintf("%s:%d:%d", r.file, at.Line, at.Column)
}

func (r *finder) wrong(node ast.Node, what string) {
	r.mistakes = append(r.mistakes, errors.New(r.place(node)+": "+what))
}

// messageOf returns the message of an error without the lines of the file that the library adds.
func messageOf(err error) string {
	if e := yaml.Error(nil); errors.As(err, &e) {
		return e.GetMessage()
	}
	return err.Error()
}

// kindOf says what a setting of this type must look like.
func kindOf(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "write true or false"
	case reflect.Slice:
		return "write a list, such as [a, b]; an entry with a colon needs quotes"
	case reflect.Map:
		return "write names with values, such as {a: b}"
	case reflect.String:
		return "write a text"
	}
	return "write a number"
}

// all returns every mistake in the order of the file, including the ones that Validate finds.
func (r *finder) all() error {
	r.read.Sources = r.sources
	all := r.mistakes
	if several, is := r.read.Validate().(interface{ Unwrap() []error }); is {
		all = append(all, several.Unwrap()...)
	}
	place := func(err error) (line, column int) {
		_, _ = fmt.Sscanf(strings.TrimPrefix(err.Error(), r.file), ":%d:%d:", &line, &column) // 0 if the setting is not in the file
		return line, column
	}
	slices.SortStableFunc(all, func(a, b error) int {
		la, ca := place(a)
		lb, cb := place(b)
		return cmp.Or(cmp.Compare(la, lb), cmp.Compare(ca, cb))
	})
	return errors.Join(all...)
}
