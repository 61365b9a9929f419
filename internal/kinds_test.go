package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// mayKnowKinds are the beginnings of the paths that may tell one kind of engine from another.
var mayKnowKinds = []string{
	"../internal/engine/",
	"../internal/cluster/engine.go",          // declares the kinds
	"../internal/cluster/abilitytest/",       // gives the abilities of each kind to tests
	"../internal/fault/incident/describe.go", // texts for users
	"../internal/machine/machinetest/",       // pretends machines
	"../internal/clustertest/",               // starts fake engines
}

// namesKind reports whether code names a kind of engine, or compares a kind or a product with a text.
func namesKind(n ast.Node, inCluster bool) bool {
	kinds := []string{"Ollama", "LlamaServer", "OpenAI", "NoEngine"}
	switch n := n.(type) {
	case *ast.Ident:
		return inCluster && slices.Contains(kinds, n.Name)
	case *ast.SelectorExpr:
		from, ok := n.X.(*ast.Ident)
		return ok && from.Name == "cluster" && slices.Contains(kinds, n.Sel.Name)
	case *ast.BinaryExpr:
		field, ok := n.X.(*ast.SelectorExpr)
		text, literal := n.Y.(*ast.BasicLit)
		if !ok || !literal || n.Op != token.EQL && n.Op != token.NEQ {
			return false
		}
		isKind := slices.Contains([]string{`"ollama"`, `"llama-server"`, `"openai"`}, text.Value)
		return field.Sel.Name == "Kind" && isKind || field.Sel.Name == "Product" && isWords(text)
	}
	return false
}

func TestOnlyPackageEngineKnowsTheKindsOfEngines(t *testing.T) {
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, _ os.DirEntry, err error) error {
			path = filepath.ToSlash(path)
			may := slices.ContainsFunc(mayKnowKinds, func(start string) bool { return strings.HasPrefix(path, start) })
			if err != nil || may || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files := token.NewFileSet()
			f, err := parser.ParseFile(files, path, nil, 0)
			if err != nil {
				return err
			}
			for n := range ast.Preorder(f) {
				if namesKind(n, f.Name.Name == "cluster") {
					t.Errorf("%s looks at the kind of an engine: ask for one of its cluster.Abilities", files.Position(n.Pos()))
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
