// Package internal_test checks the laws of the house that a program can check.
package internal_test

import (
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const ours = "github.com/ollamamax/ollamamax/"

// mayImport is who may import which of our packages. Components know the nouns only; what they
// need of each other, node introduces.
var mayImport = map[string][]string{
	"internal/cluster":           {},
	"internal/atomicfile":        {}, // files only
	"internal/slotfolder":        {"internal/atomicfile"},
	"internal/input":             {}, // text only
	"internal/bounded":           {},
	"internal/plaintext":         {},
	"internal/periodic":          {},
	"internal/hostaddr":          {},
	"internal/settings":          {"internal/api", "internal/config"},
	"internal/api":               {"internal/cluster"},
	"internal/access":            {"internal/cluster", "internal/input", "internal/api", "internal/atomicfile"},
	"internal/split":             {"internal/cluster", "internal/engine", "internal/rawjson"}, // a split model has an engine of its own
	"internal/runner":            {},
	"internal/promptcache/delta": {},
	"internal/promptcache":       {"internal/cluster", "internal/atomicfile", "internal/peercall", "internal/promptcache/delta", "internal/runner", "internal/slotfolder"},
	"internal/engine":            {"internal/cluster", "internal/runner", "internal/slotfolder", "internal/atomicfile", "internal/process", "internal/roundtrip", "internal/socket"},
	"internal/reserve":           {"internal/cluster", "internal/atomicfile", "internal/dialect", "internal/rawjson"},
	"internal/localname":         {}, // mDNS only
	"internal/ledger":            {"internal/cluster", "internal/peercall", "internal/api", "internal/atomicfile"},
	"internal/gateway":           {"internal/cluster", "internal/api", "internal/rawjson", "internal/gateway/resume"},
	"internal/control":           {"internal/cluster", "internal/api", "internal/control/backup"},
	"internal/schedule":          {"internal/cluster"},
	// The wire forms of answers, and how the rest of one is asked for: values only.
	"internal/rawjson":        {},
	"internal/dialect":        {"internal/rawjson"},
	"internal/compat":         {},
	"internal/gateway/resume": {"internal/cluster", "internal/rawjson"},
	// Backups, and what a restore changes: values only.
	"internal/control/backup": {"internal/cluster", "internal/api"},
	// Whether the owner lets the cluster have this machine, which is asked of the machine.
	"internal/schedule/availability": {"internal/cluster"},
	"internal/telemetry":             {},
	"internal/roundtrip":             {}, // connections only
	"internal/socket":                {},
	"internal/process":               {}, // of the machine
	"internal/mesh":                  {"internal/cluster", "internal/socket", "internal/atomicfile", "internal/hostaddr"},
	"internal/mesh/links":            {"internal/cluster", "internal/mesh"},
	"internal/mesh/meshtest":         {"internal/cluster", "internal/mesh"},
	"internal/mesh/dnstest":          {},
	"internal/consensus":             {"internal/cluster"},
	// One file of a model in pieces, and its way between nodes.
	"internal/models/blob":     {"internal/cluster", "internal/atomicfile"},
	"internal/models/exchange": {"internal/cluster", "internal/models/blob"},
	// Inside fault only leftward: anomaly, signals, health, incident, predict, heal.
	"internal/fault/anomaly":       {},
	"internal/fault/signals":       {"internal/cluster"}, // what a machine tells about itself
	"internal/fault/predict":       {"internal/cluster", "internal/atomicfile", "internal/fault/anomaly", "internal/fault/incident"},
	"internal/fault/heal":          {"internal/cluster", "internal/api", "internal/atomicfile"},
	"internal/fault/webhook":       {"internal/cluster"},
	"internal/fault/health":        {"internal/cluster"},
	"internal/fault/incident":      {"internal/cluster", "internal/atomicfile"},
	"internal/machine":             {"internal/cluster"},
	"internal/machine/machinetest": {"internal/cluster", "internal/machine"},
	"internal/admission":           {"internal/cluster"},
	"internal/connections":         {}, // of net/http only
	"internal/join":                {"internal/cluster"},
	"internal/lend":                {"internal/cluster", "internal/api", "internal/atomicfile", "internal/machine", "internal/peercall", "internal/process", "internal/socket"},
	"internal/wake":                {"internal/cluster"},
	"internal/view":                {"internal/cluster", "internal/atomicfile"},
	"internal/config":              {"internal/cluster", "internal/input", "internal/access", "internal/engine", "internal/gateway", "internal/ledger", "internal/mesh", "internal/models", "internal/promptcache", "internal/schedule", "internal/schedule/availability", "internal/telemetry", "internal/wake"},
	"internal/node":                {"*"},
	"internal/page":                {}, // files only
	"internal/service":             {"internal/cluster"},
	"internal/doctor":              {"internal/cluster", "internal/api"}, // values only
	"cmd/ollamamax":                {"internal/node", "internal/settings", "internal/engine", "internal/datadir", "internal/member", "internal/doctor", "internal/config", "internal/input", "internal/api", "internal/control/backup", "internal/cluster", "internal/telemetry", "internal/service", "internal/atomicfile", "internal/fault/anomaly", "internal/hostaddr", "internal/tinymodel", "internal/slotfolder"},

	// How the components of different nodes call each other.
	"internal/peercall": {"internal/cluster", "internal/roundtrip"},
	"internal/progress": {}, // records of a pull, for several listeners
	// A node's place in its cluster. member drives the parts that make a cluster.
	"internal/member": {"internal/cluster", "internal/api", "internal/atomicfile", "internal/peercall",
		"internal/admission", "internal/consensus", "internal/join", "internal/mesh", "internal/view"},
	"internal/gauges":        {"internal/cluster", "internal/api", "internal/fault/incident"}, // values only
	"internal/survey":        {"internal/cluster", "internal/api", "internal/peercall", "internal/mesh", "internal/mesh/links"},
	"internal/datadir":       {"internal/engine", "internal/atomicfile", "internal/consensus", "internal/lend", "internal/member", "internal/slotfolder"}, // for the names of their files
	"internal/split/planner": {"internal/cluster", "internal/api", "internal/peercall", "internal/split"},
	// The leader's work. Placement knows what is agreed and told, no files.
	"internal/plan":           {"internal/cluster", "internal/api", "internal/peercall", "internal/progress", "internal/plan/placement"},
	"internal/plan/placement": {"internal/cluster"},

	// Of models: manifest has the nouns, and models joins the others.
	"internal/models": {"internal/cluster", "internal/api", "internal/atomicfile", "internal/peercall", "internal/progress", "internal/models/blob", "internal/models/check", "internal/models/exchange", "internal/models/install",
		"internal/models/gguf", "internal/models/manifest", "internal/models/owner", "internal/models/registry", "internal/models/stock", "internal/models/supply", "internal/models/upstream"},
	"internal/models/manifest":     {"internal/cluster"},
	"internal/models/registry":     {"internal/models/manifest"},
	"internal/models/upstream":     {"internal/models/manifest"},
	"internal/models/install":      {"internal/models/manifest"},
	"internal/models/folder":       {"internal/models/manifest"},
	"internal/models/gguf":         {"internal/models/manifest", "internal/cluster"},
	"internal/models/registrytest": {"internal/models/manifest"},
	"internal/models/check":        {"internal/models/blob"},
	"internal/models/owner":        {"internal/cluster", "internal/atomicfile", "internal/models/folder", "internal/models/manifest"},
	"internal/models/stock":        {"internal/cluster", "internal/atomicfile", "internal/models/blob", "internal/models/check", "internal/models/folder", "internal/models/gguf", "internal/models/manifest"},
	"internal/models/supply":       {"internal/cluster", "internal/peercall", "internal/models/blob", "internal/models/exchange", "internal/models/manifest", "internal/models/upstream"},

	"internal/tinymodel":                    {},
	"internal/tinymodel/testmodels":         {"internal/tinymodel"},
	"internal/engine/enginetest":            {},
	"internal/engine/enginetest/fakeengine": {"internal/engine/enginetest"},
}

// anybodyMayImport are the tools for input from outside and for repeated work, and the names of the APIs' routes and features.
var anybodyMayImport = []string{"internal/bounded", "internal/plaintext", "internal/periodic", "internal/dialect", "internal/compat"}

func TestRoomsImportOnlyWhatTheyMay(t *testing.T) {
	seen := map[string]bool{}
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			room := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), "../")
			seen[room] = true
			allowed, known := mayImport[room]
			if !known {
				t.Errorf("%s: this room is not in the table", room)
				return nil
			}
			f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
			if err != nil {
				return err
			}
			for _, spec := range f.Imports {
				name, err := strconv.Unquote(spec.Path.Value)
				if err != nil {
					return err
				}
				target, is := strings.CutPrefix(name, ours)
				if is && !slices.Contains(slices.Concat(allowed, anybodyMayImport), target) && !slices.Contains(allowed, "*") {
					t.Errorf("%s imports %s: let node introduce them", path, target)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for room := range mayImport {
		if !seen[room] {
			t.Errorf("%s is in the table and empty", room)
		}
	}
}

func TestNoContextBackgroundAndNoSleepInProductCode(t *testing.T) {
	err := filepath.WalkDir("../internal", func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(filepath.ToSlash(path), "enginetest") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, word := range []string{"context.Background()", "context.TODO()", "time.Sleep(", "http.DefaultServeMux", "slog.Default()"} {
			if strings.Contains(string(text), word) {
				t.Errorf("%s uses %s", path, word)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
