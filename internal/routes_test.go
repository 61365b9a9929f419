package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// mayNameRoutes are the files and folders that may spell out a route that generates. All other code uses dialect's names, so that
// a search for a form finds every place that knows of it.
var mayNameRoutes = []string{
	"../internal/dialect/routes.go",       // the one list
	"../internal/gateway/route.go",        // the table of all routes
	"../internal/access/permissions.go",   // the table of their roles
	"../internal/engine/",                 // asks other programs which routes they have, and pretends such programs in tests
	"../internal/clustertest/clienttest/", // pretends clients in tests
}

// A text for users may mention a route, so only a string that is one counts.
func TestOnlyDialectNamesTheRoutesThatGenerate(t *testing.T) {
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, _ os.DirEntry, err error) error {
			exempt := slices.ContainsFunc(mayNameRoutes, func(at string) bool { return strings.HasPrefix(filepath.ToSlash(path), at) })
			if err != nil || exempt || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files := token.NewFileSet()
			f, err := parser.ParseFile(files, path, nil, 0)
			if err != nil {
				return err
			}
			for n := range ast.Preorder(f) {
				if literal, is := n.(*ast.BasicLit); is && isGeneratingRoute(literal) {
					t.Errorf("%s: %s: use the constant of package dialect", files.Position(n.Pos()), literal.Value)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func isGeneratingRoute(literal *ast.BasicLit) bool {
	text, _ := strconv.Unquote(literal.Value) // "" for a number
	_, generates := dialect.FormOf(text)
	return generates
}
