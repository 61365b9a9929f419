package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// These laws keep a node out of the way on Windows. They do not apply to the files that are built only for other systems.
var builtOnlyForUnix = regexp.MustCompile(`_(unix|linux|darwin)\.go$`)

// unshared matches the functions that block a file's deletion by its owner, or that give up at once on a file in use.
var unshared = map[string]*regexp.Regexp{
	"os":            regexp.MustCompile(`^(Open|OpenFile|OpenRoot|ReadFile|ReadDir|DirFS|Rename|Remove|RemoveAll)$`),
	"path/filepath": regexp.MustCompile(`^(Glob|Walk|WalkDir)$`),
	"io/ioutil":     regexp.MustCompile(`^(ReadFile|ReadDir)$`),
}

var mayUseUnshared = []exception{
	{"internal/lib/sharedfile/", "", "it is the way to files"},
	{"internal/portproxy/accept.go", "os.Remove", "it removes the socket of the proxy that systemd starts"},

	// No other program owns these files.
	{"internal/gateway/temp_file.go", "os.OpenFile", "it creates a temporary file"},
	{"internal/split/lend/weights.go", "os.OpenFile", "it syncs the files of a server that has ended"},
	{"internal/node/speeds.go", "os.Open", "it reads the node's own file"},
	{"internal/node/split.go", "filepath.Glob", "it lists the node's own folders"},
	{"cmd/ollamamax/questions.go", "os.OpenFile", "it opens the terminal"},
}

var mayOpenAWindow = []exception{
	{"internal/demo/", "", "the demo runs at a terminal, whose console its programs share"},
}

// Without this law, `ollama rm` fails on Windows while a node reads the model.
func TestProductCodeSharesFilesWithOtherPrograms(t *testing.T) {
	checkUses(t, unsharedUses, mayUseUnshared, "use package sharedfile instead")
}

// Without this law, a console flashes on Windows whenever a node without one runs a program.
func TestProductCodeStartsProgramsWithoutAWindow(t *testing.T) {
	checkUses(t, foregroundCommands, mayOpenAWindow, "pass the command to process.Background")
}

func TestUsesThatGetInTheWayAreFound(t *testing.T) {
	for code, want := range map[string]string{
		`os.Open(p)`:                               "os.Open",
		`open := os.Open`:                          "os.Open",
		`fs.Glob(os.DirFS(p), "*")`:                "os.DirFS",
		`paths.WalkDir(p, nil)`:                    "filepath.WalkDir",
		`os.Rename(p, q); os.Remove(q)`:            "os.Rename, os.Remove",
		`os.OpenFile(p, os.O_RDONLY, 0)`:           "os.OpenFile",
		`os.OpenFile(p, os.O_RDWR|os.O_CREATE, 0)`: "os.OpenFile",
		`os.OpenFile(p, os.O_WRONLY|os.O_EXCL, 0)`: "",
		`os.Stat(p); os.OpenInRoot(p, q)`:          "",

		`exec.Command(p).Run()`:                        "exec.Command",
		`exec.CommandContext(ctx, p).Run()`:            "exec.CommandContext",
		`process.Background(exec.Command(p)).Run()`:    "",
		`c := exec.Command(p); process.Start(c, p, q)`: "",
	} {
		file := parseSource(t, `package p; import ("os"; "os/exec"; paths "path/filepath"; "`+ours+`internal/lib/process"); func _() { `+code+` }`)
		if got := strings.Join(slices.Concat(unsharedUses(file), foregroundCommands(file)), ", "); got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// checkUses reports each use in the product that no exception allows, and each exception that allows none.
func checkUses(t *testing.T, usesIn func(*ast.File) []string, exceptions []exception, remedy string) {
	needed := map[int]bool{}
	for _, file := range slices.DeleteFunc(productFiles(t), builtOnlyForUnix.MatchString) {
		source, err := os.ReadFile("../" + file)
		if err != nil {
			t.Fatal(err)
		}

		for _, use := range usesIn(parseSource(t, string(source))) {
			i := slices.IndexFunc(exceptions, func(e exception) bool {
				return strings.HasPrefix(file, e.path) && (e.use == "" || e.use == use)
			})
			needed[i] = true
			if i < 0 {
				t.Errorf("%s uses %s: %s", file, use, remedy)
			}
		}
	}

	for i, e := range exceptions {
		if !needed[i] {
			t.Errorf("%s no longer needs its exception (%s)", e.path, e.reason)
		}
	}
}

func parseSource(t *testing.T, source string) *ast.File {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// unsharedUses names each use of an unshared function. Opening a file only to write it does not count, because such a file is ours.
func unsharedUses(file *ast.File) (uses []string) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.CallExpr:
			pkg, name := importedName(file, node.Fun)
			onlyWrites := pkg == "os" && name == "OpenFile" && strings.Contains(types.ExprString(node.Args[1]), "O_WRONLY")
			return !onlyWrites
		case *ast.SelectorExpr:
			pkg, name := importedName(file, node)
			if names := unshared[pkg]; names != nil && names.MatchString(name) {
				uses = append(uses, path.Base(pkg)+"."+name)
			}
		}
		return true
	})
	return uses
}

// foregroundCommands names each command that is made in a function that calls neither process.Background nor process.Start.
func foregroundCommands(file *ast.File) (uses []string) {
	for _, declaration := range file.Decls {
		var commands []string
		isBackground := false
		for node := range ast.Preorder(declaration) {
			expression, _ := node.(ast.Expr)
			switch pkg, name := importedName(file, expression); pkg {
			case "os/exec":
				if strings.HasPrefix(name, "Command") {
					commands = append(commands, "exec."+name)
				}
			case ours + "internal/lib/process":
				isBackground = isBackground || name == "Background" || name == "Start"
			}
		}

		if !isBackground {
			uses = append(uses, commands...)
		}
	}
	return uses
}
