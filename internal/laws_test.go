// Package internal_test checks those rules of DESIGN.md that a program can check.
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

// mayImport lists which of our packages each package may import. Components share only data types. Package node
// gives each one what it needs of the others.
var mayImport = map[string][]string{
	"internal/cluster":                  {},
	"internal/netx":                     {},
	"internal/lib/atomicfile":           {}, // files only
	"internal/engine/slotfolder":        {"internal/lib/atomicfile"},
	"internal/lib/input":                {}, // text only
	"internal/lib/bounded":              {},
	"internal/lib/gguffile":             {},
	"internal/lib/plaintext":            {},
	"internal/lib/sharedfile":           {},
	"internal/lib/periodic":             {},
	"internal/netx/hostaddr":            {},
	"internal/config/settings":          {"internal/api", "internal/cluster", "internal/config", "internal/lib/atomicfile"},
	"internal/api":                      {"internal/cluster"},
	"internal/access":                   {"internal/netx/hostaddr", "internal/cluster", "internal/lib/input", "internal/api", "internal/lib/atomicfile"},
	"internal/split":                    {"internal/cluster", "internal/engine", "internal/lib/rawjson"}, // a split model has an engine of its own
	"internal/engine/runner":            {},
	"internal/engine/manifestwatch":     {},
	"internal/promptcache/delta":        {},
	"internal/promptcache":              {"internal/cluster", "internal/lib/atomicfile", "internal/mesh/peercall", "internal/promptcache/delta", "internal/engine/runner", "internal/engine/slotfolder"},
	"internal/engine":                   {"internal/logfile", "internal/cluster", "internal/engine/manifestwatch", "internal/engine/runner", "internal/engine/slotfolder", "internal/lib/atomicfile", "internal/lib/process", "internal/models/gguf", "internal/rerank", "internal/netx/httppool", "internal/netx/socket"},
	"internal/fallback":                 {"internal/cluster", "internal/lib/atomicfile", "internal/dialect", "internal/lib/rawjson"},
	"internal/netx/localname":           {}, // mDNS only
	"internal/history":                  {"internal/cluster", "internal/mesh/peercall", "internal/api"},
	"internal/ledger":                   {"internal/cluster", "internal/mesh/peercall", "internal/api", "internal/lib/atomicfile"},
	"internal/gateway":                  {"internal/cluster", "internal/api", "internal/lib/atomicfile", "internal/lib/rawjson", "internal/dialect/translate", "internal/gateway/failover", "internal/gateway/resume", "internal/gateway/local", "internal/gateway/catalog", "internal/rerank"},
	"internal/gateway/catalog":          {"internal/cluster", "internal/lib/rawjson"},
	"internal/gateway/local":            {"internal/cluster", "internal/lib/rawjson", "internal/gateway/resume", "internal/dialect/native", "internal/window", "internal/gateway/local/residency", "internal/gateway/local/gpufit", "internal/gateway/local/checkpoint", "internal/rerank", "internal/dialect/translate"},
	"internal/gateway/local/checkpoint": {},
	"internal/gateway/local/gpufit":     {"internal/cluster"},
	"internal/gateway/local/residency":  {"internal/cluster"},
	"internal/gateway/failover":         {"internal/cluster"},
	"internal/control":                  {"internal/history", "internal/fault/incident", "internal/cluster", "internal/api", "internal/control/backup", "internal/doctor"},
	"internal/schedule":                 {"internal/cluster"},
	// The wire forms of responses, and how the rest of one is asked for: values only.
	"internal/lib/rawjson":    {},
	"internal/dialect":        {"internal/lib/rawjson"},
	"internal/dialect/compat": {},
	"internal/dialect/native": {"internal/lib/rawjson"},
	"internal/gateway/resume": {"internal/cluster", "internal/dialect/native", "internal/lib/rawjson"},
	// A request in another API format.
	"internal/dialect/translate": {"internal/lib/rawjson"},
	// Backups, and what a restore changes: values only.
	"internal/control/backup": {"internal/cluster", "internal/api"},
	// Whether the owner lets the cluster have this machine, which is asked of the machine.
	"internal/schedule/availability": {"internal/cluster", "internal/lib/atomicfile"},
	"internal/lib/telemetry":         {},
	"internal/netx/httppool":         {}, // connections only
	"internal/netx/socket":           {},
	"internal/lib/process":           {}, // of the machine
	"internal/mesh":                  {"internal/cluster", "internal/netx/socket", "internal/lib/atomicfile", "internal/netx/hostaddr"},
	"internal/mesh/heartbeat":        {"internal/cluster", "internal/mesh"},
	"internal/mesh/links":            {"internal/cluster", "internal/mesh"},
	"internal/mesh/meshtest":         {"internal/cluster", "internal/mesh"},
	"internal/mesh/dnstest":          {},
	"internal/consensus":             {"internal/cluster"},
	// One file of a model in pieces, and its way between nodes.
	"internal/models/blob":     {"internal/cluster", "internal/lib/atomicfile"},
	"internal/models/exchange": {"internal/cluster", "internal/models/blob"},
	// Inside fault only leftward: anomaly, signals, health, incident, predict, heal.
	"internal/fault/anomaly":       {},
	"internal/fault/signals":       {"internal/cluster"}, // what a machine tells about itself
	"internal/fault/predict":       {"internal/cluster", "internal/lib/atomicfile", "internal/fault/anomaly", "internal/fault/incident"},
	"internal/fault/heal":          {"internal/cluster", "internal/api", "internal/lib/atomicfile"},
	"internal/fault/webhook":       {"internal/cluster", "internal/lib/atomicfile"},
	"internal/fault/garbage":       {"internal/cluster"},
	"internal/fault/health":        {"internal/cluster"},
	"internal/fault/incident":      {"internal/cluster", "internal/lib/atomicfile"},
	"internal/machine":             {"internal/cluster"},
	"internal/machine/machinetest": {"internal/cluster", "internal/cluster/abilitytest", "internal/machine"},
	"internal/cluster/abilitytest": {"internal/cluster"},
	"internal/member/presence":     {"internal/cluster", "internal/lib/atomicfile"},
	"internal/member/admission":    {"internal/cluster"},
	"internal/netx/connections":    {}, // of net/http only
	"internal/member/join":         {"internal/cluster"},
	"internal/split/lend":          {"internal/cluster", "internal/api", "internal/lib/atomicfile", "internal/machine", "internal/mesh/peercall", "internal/lib/process"},
	"internal/selftest":            {"internal/cluster", "internal/api"},
	"internal/rerank":              {"internal/lib/gguffile", "internal/lib/rawjson"},
	"internal/window":              {"internal/cluster"},
	"internal/portkeeper":          {"internal/cluster", "internal/netx/hostaddr"},
	"internal/wake":                {"internal/cluster"},
	"internal/view":                {"internal/cluster", "internal/lib/atomicfile"},
	"internal/config":              {"internal/netx/socket", "internal/history", "internal/cluster", "internal/lib/input", "internal/access", "internal/engine", "internal/gateway", "internal/ledger", "internal/mesh", "internal/models", "internal/portkeeper", "internal/promptcache", "internal/schedule", "internal/schedule/availability", "internal/lib/telemetry", "internal/wake", "internal/window"},
	"internal/node":                {"*"},
	"internal/page":                {}, // files only
	"internal/service":             {"internal/cluster", "internal/lib/atomicfile", "internal/supervisor", "internal/portkeeper", "internal/lib/detached", "internal/lib/com"},
	"internal/firewall":            {"internal/lib/com"},
	"internal/doctor":              {"internal/cluster", "internal/api", "internal/firewall"}, // values only
	"cmd/ollamamax":                {"internal/setup", "internal/firewall", "internal/netx/socket", "internal/history", "internal/node", "internal/portkeeper", "internal/portproxy", "internal/supervisor", "internal/connect", "internal/report", "internal/logfile", "internal/config/settings", "internal/engine", "internal/datadir", "internal/member", "internal/doctor", "internal/config", "internal/lib/input", "internal/api", "internal/control/backup", "internal/cluster", "internal/lib/telemetry", "internal/service", "internal/lib/atomicfile", "internal/fault/anomaly", "internal/netx/hostaddr", "internal/demo", "internal/engine/slotfolder"},

	// The installer.
	"internal/setup": {
		"internal/api", "internal/cluster", "internal/config", "internal/connect", "internal/datadir", "internal/doctor", "internal/engine",
		"internal/engine/slotfolder", "internal/firewall", "internal/lib/atomicfile", "internal/lib/input", "internal/logfile",
		"internal/member", "internal/netx/hostaddr", "internal/node", "internal/portkeeper", "internal/service", "internal/supervisor",
	},

	// A client of a cluster, with the gateway's failover loop.
	"internal/connect": {"internal/cluster", "internal/api", "internal/access", "internal/gateway", "internal/lib/atomicfile", "internal/lib/input", "internal/netx/hostaddr", "internal/netx/socket"},

	// The process that holds Ollama's port. It must work without the node's settings and data.
	"internal/portproxy": {"internal/access", "internal/portkeeper", "internal/netx/connections"},

	// The parent of a per-user node on Windows.
	"internal/supervisor":   {"internal/lib/atomicfile", "internal/lib/detached", "internal/portkeeper", "internal/portproxy"},
	"internal/lib/detached": {"internal/lib/com"},
	"internal/lib/com":      {},

	// The demo starts whole nodes as processes.
	"internal/demo": {
		"internal/cluster", "internal/api", "internal/datadir", "internal/member", "internal/node", "internal/service",
		"internal/lib/input", "internal/lib/tinymodel",
	},

	// Bug reports.
	"internal/logfile": {},
	"internal/report":  {"internal/cluster", "internal/api", "internal/logfile", "internal/machine"},

	// How the components of different nodes call each other.
	"internal/mesh/peercall": {"internal/cluster", "internal/netx/httppool"},
	"internal/lib/progress":  {}, // records of a pull, for several listeners
	// A node's place in its cluster. member drives the parts that make a cluster.
	"internal/member": {
		"internal/cluster", "internal/api", "internal/lib/atomicfile", "internal/mesh/peercall",
		"internal/member/admission", "internal/consensus", "internal/member/join", "internal/mesh", "internal/view",
	},
	"internal/control/gauges": {"internal/cluster", "internal/api", "internal/fault/incident"}, // values only
	"internal/control/survey": {"internal/cluster", "internal/api", "internal/mesh/peercall", "internal/mesh", "internal/mesh/links"},
	"internal/datadir":        {"internal/logfile", "internal/engine", "internal/lib/atomicfile", "internal/consensus", "internal/split/lend", "internal/member", "internal/engine/slotfolder"}, // for the names of their files
	"internal/split/planner":  {"internal/cluster", "internal/api", "internal/mesh/peercall", "internal/split"},
	// The leader's work. Placement knows what is agreed and told, no files.
	"internal/plan":           {"internal/cluster", "internal/api", "internal/mesh/peercall", "internal/lib/progress", "internal/plan/placement"},
	"internal/plan/placement": {"internal/cluster"},

	// Of models: manifest has the nouns, and models joins the others.
	"internal/models": {
		"internal/cluster", "internal/api", "internal/lib/atomicfile", "internal/mesh/peercall", "internal/lib/progress", "internal/models/blob", "internal/models/check", "internal/models/exchange", "internal/models/install",
		"internal/models/folder", "internal/models/gguf", "internal/models/manifest", "internal/models/owner", "internal/models/registry", "internal/models/stock", "internal/models/supply", "internal/models/upstream",
		"internal/models/scoring", "internal/rerank", "internal/engine/manifestwatch",
	},
	"internal/models/manifest":     {"internal/cluster"},
	"internal/models/registry":     {"internal/models/manifest", "internal/netx/hostaddr"},
	"internal/models/upstream":     {"internal/models/manifest"},
	"internal/models/install":      {"internal/cluster", "internal/models/manifest"},
	"internal/models/folder":       {"internal/models/manifest"},
	"internal/models/gguf":         {"internal/lib/gguffile", "internal/models/manifest", "internal/cluster"},
	"internal/models/registrytest": {"internal/models/manifest"},
	"internal/models/scoring":      {"internal/cluster", "internal/lib/atomicfile", "internal/models/blob", "internal/models/install", "internal/models/manifest", "internal/rerank"},
	"internal/models/check":        {"internal/models/blob"},
	"internal/models/owner":        {"internal/cluster", "internal/lib/atomicfile", "internal/models/folder", "internal/models/manifest"},
	"internal/models/stock":        {"internal/cluster", "internal/lib/atomicfile", "internal/models/blob", "internal/models/check", "internal/models/folder", "internal/models/gguf", "internal/models/manifest"},
	"internal/models/supply":       {"internal/cluster", "internal/mesh/peercall", "internal/models/blob", "internal/models/exchange", "internal/models/manifest", "internal/models/upstream"},

	"internal/clustertest":                  {"*"},
	"internal/netx/memnet":                  {},
	"internal/lib/testenv":                  {},
	"internal/lib/tinymodel":                {"internal/lib/gguffile"},
	"internal/lib/tinymodel/testmodels":     {"internal/lib/tinymodel"},
	"internal/engine/enginetest":            {"internal/engine/runner", "internal/engine/enginetest/sched"},
	"internal/engine/enginetest/sched":      {},
	"internal/clustertest/exemption":        {},
	"internal/clustertest/seeds":            {"internal/clustertest/exemption"},
	"internal/clustertest/clienttest":       {},
	"internal/engine/enginetest/fakeengine": {"internal/engine/enginetest"},
}

// anybodyMayImport are the tools for input from outside, files, child processes and repeated work, and the names of routes and features.
var anybodyMayImport = []string{
	"internal/netx", "internal/lib/bounded", "internal/lib/plaintext", "internal/lib/periodic", "internal/lib/process", "internal/lib/sharedfile",
	"internal/dialect", "internal/dialect/compat",
}

func TestPackagesImportOnlyWhatTheyMay(t *testing.T) {
	seen := map[string]bool{}
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			folder := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), "../")
			seen[folder] = true
			allowed, known := mayImport[folder]
			if !known {
				t.Errorf("%s: this package is not in the table", folder)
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
	for folder := range mayImport {
		if !seen[folder] {
			t.Errorf("%s is in the table and empty", folder)
		}
	}
}

func TestNoContextBackgroundAndNoSleepInProductCode(t *testing.T) {
	err := filepath.WalkDir("../internal", func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		if strings.Contains(path, "enginetest") || strings.Contains(path, "clustertest") {
			return nil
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
