package config

import (
	"reflect"
	"slices"
	"strings"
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

// live has the settings and sections that take effect at once. All others need a restart.
var live = []string{
	"node.labels", "node.always_on", "node.stop_delay", "node.stop_grace", "api.cors", "engine.lend", "engine.memory", "engines",
	"gateway.max_body_bytes", "gateway.resume", "gateway.stall", "gateway.queue", "schedule", "context", "sleep",
	"models.replicas", "models.repair_after", "models.manual", "models.share", "models.pull", "models.preload",
	"models.disk_reserve_bytes", "models.check_rate", "models.check_every", "models.download_bandwidth",
	"prompt_cache.size", "prompt_cache.age", "prompt_cache.daily_writes", "prompt_cache.standby",
	"access.limits", "fault", "telemetry.log_level", "gateway.timeouts.read", "gateway.timeouts.write",
}

// IsReloadable reports whether a changed setting takes effect at once.
func IsReloadable(path string) bool {
	return slices.ContainsFunc(live, func(l string) bool { return path == l || strings.HasPrefix(path, l+".") })
}

// settingsOf returns the fields of a section, by their names in the file.
func settingsOf(section reflect.Value) map[string]reflect.Value {
	all := map[string]reflect.Value{}
	for _, f := range reflect.VisibleFields(section.Type()) {
		if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); !f.Anonymous && name != "-" {
			all[name] = section.FieldByIndex(f.Index)
		}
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
