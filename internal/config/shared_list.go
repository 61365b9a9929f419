package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// These are the settings and sections that the cluster can store for its nodes. All take effect without a restart, and none names
// a command, a path or a listener.
var (
	// sharedAlike should have the same value on all nodes.
	sharedAlike = []string{
		"schedule.aliases", "schedule.think", "schedule.policy", "schedule.affinity", "schedule.weights",
		"access.limits", "models.replicas", "models.repair_after", "models.download_bandwidth", "fault",
	}
	// sharedDefaults are set for all nodes, but may well differ on some.
	sharedDefaults = []string{
		"gateway.queue", "gateway.resume", "gateway.stall", "gateway.max_body_bytes", "telemetry.log_level",
		"gateway.timeouts.read", "gateway.timeouts.write", "schedule.background_work",
	}
	// sharedPerNode are set for one node at a time.
	sharedPerNode = []string{"schedule.availability", "node.labels", "node.always_on", "sleep.wake"}
)

// Shared describes a setting that the cluster can keep.
type Shared struct {
	Path, Description, Default string

	IsMap   bool // it is a map, whose entries are set one by one
	PerNode bool // it is set for one node at a time
	Alike   bool // nodes should agree on it
}

// SameEntry reports whether two names mean the same entry of the map.
func (s Shared) SameEntry(a, b string) bool {
	switch s.Path {
	case "schedule.aliases", "schedule.think":
		return cluster.CanonicalModel(a) == cluster.CanonicalModel(b)
	case "schedule.weights":
		return strings.EqualFold(a, b)
	}
	return a == b
}

// AllShared returns the settings that the cluster can keep. Callers must not change the list.
func AllShared() []Shared { return allShared() }

var allShared = sync.OnceValue(func() (all []Shared) {
	described := describeExample()
	for _, section := range slices.Concat(sharedAlike, sharedDefaults, sharedPerNode) {
		for _, s := range described {
			if strings.HasPrefix(s.Path+".", section+".") {
				s.IsMap = new(Config).setting(s.Path).Kind() == reflect.Map
				s.Alike = slices.Contains(sharedAlike, section)
				s.PerNode = slices.Contains(sharedPerNode, section)
				all = append(all, s)
			}
		}
	}
	return all
})

// describeExample returns the path, description and default of each setting in Example, the generated example.yaml.
// A setting's description is the comment above it.
func describeExample() (all []Shared) {
	const spacesPerLevel = 2

	var path, comments []string
	for line := range strings.Lines(Example) {
		text := strings.TrimSpace(line)
		if comment, isComment := strings.CutPrefix(text, "# "); isComment {
			comments = append(comments, comment)
			continue
		}

		name, value, _ := strings.Cut(text, ":")
		if name != "" {
			depth := strings.Index(line, name) / spacesPerLevel
			path = append(path[:depth], name)
		}

		// A name without a value begins a section.
		if value != "" {
			description := strings.TrimSuffix(strings.Join(comments, " "), " Takes effect at once.")
			all = append(all, Shared{Path: strings.Join(path, "."), Description: description, Default: strings.Trim(value, ` "[]{}`)})
		}
		comments = nil
	}
	return all
}

// FindShared returns the description of a setting. For an entry of a map, such as node.labels.zone, it also returns the entry's key.
func FindShared(s cluster.Setting) (info Shared, key string, err error) {
	if why := s.Malformed(); why != "" {
		return info, "", errors.New(why)
	}

	matches := func(one Shared) bool {
		return s.Name == one.Path || (one.IsMap && strings.HasPrefix(s.Name, one.Path+"."))
	}
	i := slices.IndexFunc(AllShared(), matches)
	if i < 0 {
		return info, "", notSharedError(s.Name)
	}

	info = AllShared()[i]
	key = strings.TrimPrefix(s.Name[len(info.Path):], ".")
	switch {
	case info.IsMap && (key == "" || strings.Contains(key, " ")):
		err = fmt.Errorf("%s is changed one entry at a time: write %[1]s.NAME, without spaces", info.Path)
	case info.PerNode && s.Node == "":
		err = fmt.Errorf("%s belongs to one node: name it with --node", info.Path)
	case !info.PerNode && s.Node != "":
		err = fmt.Errorf("%s applies to all nodes: omit --node, or set it in that node's configuration file", info.Path)
	}
	return info, key, err
}

// notSharedError explains why the cluster cannot store a setting of this name.
func notSharedError(name string) error {
	if why := WhyRetired(name); why != "" {
		return errors.New(why)
	}

	// The name is followed through the sections. Below a map any name is valid, and below a single value none is.
	v := reflect.ValueOf(Config{})
	for part := range strings.SplitSeq(name, ".") {
		if v.Kind() == reflect.Struct {
			v = settingsOf(v)[part]
		} else if v.Kind() != reflect.Map {
			v = reflect.Value{}
		}
	}

	name = afterName.ReplaceAllString(hideSecrets(name), "...")
	switch v.Kind() {
	case reflect.Invalid:
		return fmt.Errorf("unknown setting %s", name)
	case reflect.Struct:
		return fmt.Errorf("%s is a section: name one of its settings", name)
	}
	if IsOwnerSetting(name) {
		return fmt.Errorf("%s can be set only by a machine's owner, with `ollamamax config set NAME VALUE` on that machine", name)
	}
	return fmt.Errorf("%s can be set only in a node's configuration file", name)
}
