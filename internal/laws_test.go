// Package internal_test checks those rules of DESIGN.md that a program can check.
package internal_test

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const ours = "github.com/ollamamax/ollamamax/"

// importRule forbids some packages to import others directly. Tests, and the packages whose name
// ends in "test", may import anything.
type importRule struct {
	from, to patterns
	reason   string
	// acrossFolders permits the imports within one folder of internal/, such as models.
	acrossFolders bool
	except        []importException
}

type importException struct {
	from, to patterns
	reason   string
}

// patterns is a list of package patterns as the go command takes them in this folder. A minus
// removes packages from those that the earlier patterns match.
type patterns string

const (
	components patterns = `./access ./connect ./consensus ./control/... ./engine/... ./fallback ./fault/... ./gateway/...
		./history ./ledger ./member/... ./mesh/... ./models/... ./page ./plan/... ./promptcache/... ./report
		./schedule/... ./selftest ./split/... ./view ./wake`

	// withoutTools removes the tools that live in the folder of a component.
	withoutTools patterns = ` -./mesh/peercall -./models/gguf -./engine/manifestwatch -./engine/runner -./engine/slotfolder`

	// belowWiring is every package except those that configure, build or install a whole node.
	belowWiring patterns = `./... -./node -./config/... -./datadir -./setup -./demo`

	purePackages patterns = `./control/backup ./control/gauges ./dialect/compat ./doctor ./fault/anomaly ./gateway/catalog
		./gateway/failover ./gateway/local/checkpoint ./gateway/local/gpufit ./gateway/local/residency ./gateway/resume
		./plan/placement ./rerank`
)

var forbiddenImports = []importRule{
	{
		from: belowWiring, to: components + withoutTools, acrossFolders: true,
		reason: "components do not import each other: declare a small interface, and let node wire them",
		except: []importException{
			{"./member", "./consensus ./mesh ./view", "it drives the parts that make a cluster"},
			{"./connect", "./access ./gateway", "it runs the gateway's failover loop on a client's machine"},
			{"./control ./control/gauges", "./fault/incident ./history", "the management API presents their data"},
			{"./control/survey", "./mesh ./mesh/links", "it reports on the connections between nodes"},
			{"./portproxy", "./access", "it applies the node's access rules while the node is down"},
			{"./split", "./engine", "a split model has an engine of its own"},
		},
	},
	{
		from: belowWiring, to: "./node ./config/... ./datadir ./setup ./demo ./service",
		reason: "a component owns its Config and is given its folder, so it knows nothing of the whole program",
	},
	{
		from:   "../cmd/...",
		to:     "./access ./consensus ./control ./gateway/... ./ledger ./mesh/... ./models/... ./plan/... ./schedule/... ./view",
		reason: "a command reaches a node through package api, so that it also works from another machine",
	},
	{
		from: "./lib/... ./netx/... ./dialect/...", to: "./... -./lib/...", acrossFolders: true,
		reason: "helpers, the network and the API formats know nothing of the cluster",
	},
	{
		from: "./cluster", to: "./... -./lib/... -./dialect/...",
		reason: "every component shares these data types, so they depend on none of them",
	},
	{
		from: "./api", to: "./... -./cluster -./dialect/... -./lib/... -./netx/...",
		reason: "the management API's types and client depend on nothing that serves them",
	},
	{
		from:   purePackages,
		to:     "os/... net net/http/... log/... ./lib/atomicfile ./lib/periodic ./lib/process ./lib/sharedfile ./mesh/...",
		reason: "a pure package decides from its arguments, and leaves I/O and timers to its caller",
	},
	{
		from: "./fault/anomaly ./fault/garbage ./fault/health ./fault/signals", to: "./fault/incident ./fault/predict ./fault/heal",
		reason: "a detector reports symptoms, and does not decide what is a fault or how to repair it",
	},
	{
		from: "./portproxy ./portkeeper ./supervisor", to: "./config/... ./datadir ./consensus ./member/...",
		reason: "Ollama's port must be served even if the node's settings or data are broken",
	},
	{
		from:   "./... ../cmd/... -./lib/testenv",
		to:     "testing/... net/http/httptest ./...test/... -./selftest ./lib/testenv ./netx/memnet",
		reason: "product code imports no test helpers",
	},
}

func TestNoPackageHasAForbiddenImport(t *testing.T) {
	imports := productImports(t)
	for _, rule := range forbiddenImports {
		for _, i := range imports {
			if rule.forbids(i) {
				t.Errorf("%s imports %s: %s", i.file, i.to, rule.reason)
			}
		}

		for _, e := range rule.except {
			if !slices.ContainsFunc(imports, e.permits) {
				t.Errorf("%s no longer needs its exception (%s)", e.from, e.reason)
			}
		}
	}
}

// Without this test, a rule would silently stop applying when its package is renamed.
func TestEachPatternOfAnImportRuleMatchesAPackage(t *testing.T) {
	packages := ourPackages(t)
	for _, rule := range forbiddenImports {
		all := rule.from + " " + rule.to
		for _, e := range rule.except {
			all += " " + e.from + " " + e.to
		}
		if got := all.unmatched(packages); len(got) > 0 {
			t.Errorf("no package matches %q in the rule %q", got, rule.reason)
		}
	}

	if got, want := patterns("os ./lib/... -./gone").unmatched(packages), []string{"-./gone"}; !slices.Equal(got, want) {
		t.Errorf("got the unmatched patterns %q, want %q", got, want)
	}
}

func TestForbiddenImportsAreFound(t *testing.T) {
	for _, tc := range []struct {
		file, imports string
		want          bool
	}{
		{"internal/gateway/a.go", ours + "internal/schedule", true},
		{"internal/new/a.go", ours + "internal/models/blob", true},
		{"internal/member/a.go", ours + "internal/gateway", true},
		{"internal/wake/a.go", ours + "internal/config", true},
		{"internal/lib/new/a.go", ours + "internal/cluster", true},
		{"internal/cluster/a.go", ours + "internal/api", true},
		{"internal/rerank/a.go", "os", true},
		{"internal/portproxy/a.go", ours + "internal/datadir", true},
		{"internal/node/a.go", ours + "internal/engine/enginetest", true},
		{"cmd/ollamamax/a.go", "testing", true},
		{"cmd/ollamamax/a.go", ours + "internal/consensus", true},

		{"internal/new/a.go", ours + "internal/cluster", false},
		{"internal/gateway/a.go", ours + "internal/gateway/new", false},
		{"internal/gateway/a.go", ours + "internal/lib/new", false},
		{"internal/member/a.go", ours + "internal/consensus", false},
		{"internal/node/a.go", ours + "internal/selftest", false},
		{"internal/rerank/a.go", "net/netip", false},
	} {
		i := importsIn(t, tc.file, "package p; import _ "+strconv.Quote(tc.imports))[0]
		if got := slices.ContainsFunc(forbiddenImports, func(r importRule) bool { return r.forbids(i) }); got != tc.want {
			t.Errorf("%s may not import %s: got %v, want %v", tc.file, tc.imports, got, tc.want)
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

// packageImport is an import in a file. Our own packages are named as in patterns.
type packageImport struct{ file, from, to string }

func (r importRule) forbids(i packageImport) bool {
	if r.acrossFolders && topFolder(i.from) == topFolder(i.to) {
		return false
	}
	isException := slices.ContainsFunc(r.except, func(e importException) bool { return e.permits(i) })
	return r.from.match(i.from) && r.to.match(i.to) && !isException
}

func (e importException) permits(i packageImport) bool {
	return e.from.match(i.from) && e.to.match(i.to)
}

// topFolder returns "models" for "./models/blob".
func topFolder(pkg string) string {
	folder, _, _ := strings.Cut(strings.TrimPrefix(pkg, "./"), "/")
	return folder
}

func (p patterns) match(pkg string) (matches bool) {
	for pattern := range strings.FieldsSeq(string(p)) {
		pattern, removes := strings.CutPrefix(pattern, "-")
		if matchPattern(pattern, pkg) {
			matches = !removes
		}
	}
	return matches
}

// unmatched returns the patterns for our own packages that match none of them.
func (p patterns) unmatched(packages []string) (unmatched []string) {
	for written := range strings.FieldsSeq(string(p)) {
		pattern := strings.TrimPrefix(written, "-")
		isOurs := strings.HasPrefix(pattern, ".")
		if isOurs && !slices.ContainsFunc(packages, func(pkg string) bool { return matchPattern(pattern, pkg) }) {
			unmatched = append(unmatched, written)
		}
	}
	return unmatched
}

// matchPattern lets one "..." stand for any text. A final "/..." adds the subfolders to a folder.
func matchPattern(pattern, pkg string) bool {
	if folder, hasSubfolders := strings.CutSuffix(pattern, "/..."); hasSubfolders {
		parent, _, isSubfolder := strings.CutLast(pkg, "/")
		return matchPattern(folder, pkg) || isSubfolder && matchPattern(pattern, parent)
	}
	if prefix, suffix, hasWildcard := strings.Cut(pattern, "..."); hasWildcard {
		return strings.HasPrefix(pkg, prefix) && strings.HasSuffix(pkg, suffix)
	}
	return pattern == pkg
}

// relativeName returns "./view" for "internal/view", and "../cmd/x" for "cmd/x".
func relativeName(folder string) string {
	if name, isInternal := strings.CutPrefix(folder, "internal/"); isInternal {
		return "./" + name
	}
	return "../" + folder
}

func ourPackages(t *testing.T) (packages []string) {
	for _, root := range []string{"internal", "cmd"} {
		err := fs.WalkDir(os.DirFS(".."), root, func(file string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(file, ".go") {
				packages = append(packages, relativeName(path.Dir(file)))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return slices.Compact(packages)
}

// productImports returns the imports of the product's files for all operating systems.
func productImports(t *testing.T) (imports []packageImport) {
	for _, file := range productFiles(t) {
		source, err := os.ReadFile("../" + file)
		if err != nil {
			t.Fatal(err)
		}
		imports = append(imports, importsIn(t, file, string(source))...)
	}
	return imports
}

func importsIn(t *testing.T, file, source string) (imports []packageImport) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.ImportsOnly)
	if err != nil {
		t.Fatal(err)
	}

	for _, spec := range parsed.Imports {
		to := textOf(spec.Path)
		if folder, isOurs := strings.CutPrefix(to, ours); isOurs {
			to = relativeName(folder)
		}
		imports = append(imports, packageImport{file: file, from: relativeName(path.Dir(file)), to: to})
	}
	return imports
}
