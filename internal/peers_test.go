package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

const releaseFolders = "../e2e/testdata/releases"

// unneeded has the lines of peers.txt that nodes of the previous release work without, each with the reason.
var unneeded = map[string]string{
	"header X-Ollamamax-Urgency": "without it, a request has the usual patience with a busy model",
}

func TestWhatNodesOfThePreviousReleaseRelyOnIsStillThere(t *testing.T) {
	files, _ := filepath.Glob(releaseFolders + "/*/peers.txt") // the pattern is well-formed
	if len(files) != 1 {
		t.Fatalf("got %q, want only the peers.txt of the previous release: see tools/release/README.md", files)
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}

	today := peerSurface(t, os.DirFS("."))
	for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		isNeeded := !strings.HasPrefix(line, "#") && unneeded[line] == ""
		if isNeeded && !slices.Contains(today, line) {
			t.Errorf("nodes of the previous release rely on this, so bring it back: %s", line)
		}
	}
}

func TestRecordThePeerSurface(t *testing.T) {
	release := os.Getenv("OLLAMAMAX_RECORD")
	if release == "" {
		t.Skip("adds a release to " + releaseFolders + ": see tools/release/README.md")
	}
	source := t.TempDir()
	unpack := exec.Command("sh", "-c", `git -C .. archive "$0:internal" | tar -x -C "$1"`, release, source)
	output, err := unpack.CombinedOutput()
	if err != nil {
		t.Fatalf("read the source of %s: %v\n%s", release, err, output)
	}
	text := "# What nodes of " + release + " rely on in other nodes. Never change or delete a line.\n" +
		strings.Join(peerSurface(t, os.DirFS(source)), "\n") + "\n"
	err = os.CopyFS(releaseFolders, fstest.MapFS{release + "/peers.txt": {Data: []byte(text)}}) // never replaces a file
	if err != nil {
		t.Fatal(err)
	}
}

func TestThePeerSurfaceDoesNotDependOnWhereCodeIs(t *testing.T) {
	const constants = `const (Path = "/internal/x"; Slot = "X-Ollamamax-Slot"; Beat = "heartbeat/1");`
	served := []string{"header X-Ollamamax-Slot", "protocol heartbeat/1", "route GET /internal/x"}
	for name, c := range map[string]struct {
		files map[string]string
		want  []string
	}{
		"in one file": {map[string]string{"a/a.go": constants + `func f() { mux.HandleFunc("GET "+Path, h) }`}, served},
		"moved to another package": {map[string]string{
			"a/wire/w.go": constants,
			"b/b.go":      `import w "m/internal/a/wire"; func f() { mux.HandleFunc("GET "+w.Path, h) }`,
		}, served},
		"registered in a loop": {map[string]string{
			"a/a.go": constants + `func f() { for _, p := range []string{Path} { mux.HandleFunc("GET "+p, h) } }`,
		}, served},
		"called but not served": {map[string]string{"a/a.go": constants + `func f() { call("GET", Path) }`}, served[:2]},
		"left only in tests":    {map[string]string{"a/a_test.go": constants, "a/atest/a.go": constants}, nil},
	} {
		source := fstest.MapFS{}
		for file, text := range c.files {
			source[file] = &fstest.MapFile{Data: []byte("package p;" + text)}
		}
		if diff := cmp.Diff(c.want, peerSurface(t, source)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

var (
	peerRoute    = regexp.MustCompile(`^([A-Z]+ )?/internal/`)
	peerHeader   = regexp.MustCompile(`^X(-[A-Za-z]+)+$`) // nodes pass on the clients' headers too
	peerProtocol = regexp.MustCompile(`^(/ollamamax/)?[a-z-]+/[1-9][0-9]*$`)
	pathWildcard = regexp.MustCompile(`\{\w+\}`)
)

// peerSurface returns the peer routes, headers and mesh protocols in a version of the folder internal, as sorted lines.
// A line has only what goes over the wire, and no name of a package, file or constant.
func peerSurface(t *testing.T, source fs.FS) []string {
	t.Helper()
	lines := map[string]bool{}
	for _, file := range parseProduct(t, source) {
		for node := range ast.Preorder(file.syntax) {
			switch node := node.(type) {
			case *ast.BasicLit:
				switch text := file.textOf(node); {
				case peerHeader.MatchString(text):
					lines["header "+text] = true
				case peerProtocol.MatchString(text):
					lines["protocol "+text] = true
				}
			case *ast.FuncDecl:
				for _, route := range file.peerRoutes(node) {
					lines["route "+pathWildcard.ReplaceAllString(route, "*")] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(lines))
}

// productFile is a Go file that is neither a test nor a helper of tests.
type productFile struct {
	folder string
	syntax *ast.File
	// constants evaluates the constants of all files, by FOLDER.NAME.
	constants map[string]func() string
}

func parseProduct(t *testing.T, source fs.FS) (files []productFile) {
	t.Helper()
	constants := map[string]func() string{}
	err := fs.WalkDir(source, ".", func(name string, _ fs.DirEntry, err error) error {
		forTests := strings.HasSuffix(name, "_test.go") || strings.Contains(name, "test/")
		if err != nil || forTests || path.Ext(name) != ".go" {
			return err
		}
		text, err := fs.ReadFile(source, name)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		file := productFile{path.Dir(name), syntax, constants}
		file.declareConstants()
		files = append(files, file)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func (f productFile) declareConstants() {
	for _, declaration := range f.syntax.Decls {
		group, is := declaration.(*ast.GenDecl)
		if !is || group.Tok != token.CONST {
			continue
		}
		for _, spec := range group.Specs {
			constant := spec.(*ast.ValueSpec)
			for i, value := range constant.Values {
				f.constants[f.folder+"."+constant.Names[i].Name] = func() string { return f.textOf(value) }
			}
		}
	}
}

// textOf evaluates a string expression. A part that is not constant counts as empty.
func (f productFile) textOf(node ast.Node) string {
	var name string
	switch node := node.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(node.Value) // "" for a number
		return text
	case *ast.BinaryExpr:
		return f.textOf(node.X) + f.textOf(node.Y)
	case *ast.Ident:
		name = f.folder + "." + node.Name
	case *ast.SelectorExpr:
		if imported, is := node.X.(*ast.Ident); is {
			name = f.folderOf(imported.Name) + "." + node.Sel.Name
		}
	}
	if evaluate, known := f.constants[name]; known {
		return evaluate()
	}
	return ""
}

// folderOf returns the folder of the package that the file imports under a name, or "".
func (f productFile) folderOf(name string) string {
	for _, spec := range f.syntax.Imports {
		_, folder, _ := strings.Cut(f.textOf(spec.Path), "/internal/")
		if path.Base(folder) == name || spec.Name.String() == name {
			return folder
		}
	}
	return ""
}

// peerRoutes returns the peer routes that a function registers. A pattern with a variable, such as "GET "+path, stands for
// all paths that the function names outside its registrations.
func (f productFile) peerRoutes(function *ast.FuncDecl) (routes []string) {
	var methods, paths []string
	ast.Inspect(function, func(node ast.Node) bool {
		switch pattern := f.registeredBy(node); {
		case peerRoute.MatchString(pattern):
			routes = append(routes, pattern)
		case strings.HasSuffix(pattern, " "):
			methods = append(methods, pattern)
		case peerRoute.MatchString(f.textOf(node)):
			paths = append(paths, f.textOf(node))
		default:
			return true
		}
		return false
	})
	for _, method := range methods {
		for _, named := range paths {
			routes = append(routes, method+named)
		}
	}
	return routes
}

// registeredBy returns the pattern of a call of Handle or HandleFunc, and "" for any other node.
func (f productFile) registeredBy(node ast.Node) string {
	call, is := node.(*ast.CallExpr)
	if !is || len(call.Args) != 2 {
		return ""
	}
	method, is := call.Fun.(*ast.SelectorExpr)
	if !is || !strings.HasPrefix(method.Sel.Name, "Handle") {
		return ""
	}
	return f.textOf(call.Args[0])
}
