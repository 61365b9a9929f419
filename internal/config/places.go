package config

import (
	"reflect"
	"slices"
	"strings"
	"sync"
)

// Sources says where each setting that is not a default comes from: a place such as "config.yaml:3:5", or a flag such as "--listen". Its
// keys are paths such as "api.listen".
type Sources map[string]string

// of returns the source of a setting, or else the source of its section. It returns "" for a default.
func (s Sources) of(path string) string {
	for ; path != ""; path = parentPath(path) {
		if from := s[path]; from != "" {
			return from
		}
	}
	return ""
}

// parentPath returns the path of the section that contains a setting, or "" at the top level.
func parentPath(path string) string {
	lastDot := strings.LastIndex(path, ".")
	if lastDot < 0 {
		return ""
	}
	return path[:lastDot]
}

// childPath returns the path of a setting in a section. The path of the top level is "".
func childPath(section, name string) string { return strings.TrimPrefix(section+"."+name, ".") }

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
		for name, setting := range settingsOf(a) {
			compare(childPath(path, name), setting, others[name])
		}
	}

	compare("", reflect.ValueOf(a), reflect.ValueOf(b))
	slices.Sort(paths)
	return paths
}

// equal compares two settings. An empty list equals a missing one.
func equal(a, b reflect.Value) bool {
	isCollection := a.Kind() == reflect.Slice || a.Kind() == reflect.Map
	if isCollection && a.Len() == 0 && b.Len() == 0 {
		return true
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}

// IsReloadable reports whether a changed setting takes effect at once. Its field or its section then has the tag `reload:"live"`.
// All other settings need a restart.
func IsReloadable(path string) bool {
	section := reflect.TypeFor[Config]()
	for name := range strings.SplitSeq(path, ".") {
		field, exists := fieldsOf(section)[name]
		if !exists {
			return false
		}
		if field.Tag.Get("reload") == "live" {
			return true
		}
		section = field.Type
	}
	return false
}

// knownFields has the results of fieldsOf, by type. Checking a configuration looks up hundreds of settings.
var knownFields sync.Map

// fieldsOf returns the fields of a section, by their names in the file. A type that is no section has none.
func fieldsOf(section reflect.Type) map[string]reflect.StructField {
	if section.Kind() != reflect.Struct {
		return nil
	}
	if all, isKnown := knownFields.Load(section); isKnown {
		return all.(map[string]reflect.StructField)
	}

	all := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(section) {
		if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); !f.Anonymous && name != "-" {
			all[name] = f
		}
	}
	knownFields.Store(section, all)
	return all
}

// settingsOf returns the values of a section, by their names in the file.
func settingsOf(section reflect.Value) map[string]reflect.Value {
	all := map[string]reflect.Value{}
	for name, f := range fieldsOf(section.Type()) {
		all[name] = section.FieldByIndex(f.Index)
	}
	return all
}

// setting returns the setting or section with a path such as "api.listen".
func (c *Config) setting(path string) reflect.Value {
	v := reflect.ValueOf(c).Elem()
	for name := range strings.SplitSeq(path, ".") {
		v = settingsOf(v)[name]
	}
	return v
}
