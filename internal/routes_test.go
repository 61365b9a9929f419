package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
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
	"../internal/dialect/routes.go",       // the table of routes
	"../internal/engine/enginetest/",      // simulates engines in tests
	"../internal/clustertest/clienttest/", // pretends clients in tests
}

// mayListRoutes are the files and folders that may list routes, because they know more about each than what it does.
var mayListRoutes = []string{
	"../internal/dialect/",                         // the table, and the code for each API format
	"../internal/gateway/resume/",                  // more code for each API format
	"../internal/access/permissions.go",            // the role that each needs
	"../internal/gateway/guard_restricted_keys.go", // the fields that a restricted key may send to each
	"../internal/engine/llamaswap.go",              // those of an engine that cannot be probed
	"../internal/engine/enginetest/",
	"../internal/clustertest/",
}

// inspectProduct calls check for each node of the product's syntax outside the exempt files, and reports what it returns.
func inspectProduct(t *testing.T, exempt []string, check func(ast.Node) string) {
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, _ os.DirEntry, err error) error {
			isExempt := slices.ContainsFunc(exempt, func(at string) bool { return strings.HasPrefix(filepath.ToSlash(path), at) })
			if err != nil || isExempt || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files := token.NewFileSet()
			f, err := parser.ParseFile(files, path, nil, 0)
			if err != nil {
				return err
			}
			for n := range ast.Preorder(f) {
				if problem := check(n); problem != "" {
					t.Errorf("%s: %s", files.Position(n.Pos()), problem)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// A text for users may mention a route, so only a string that is one counts.
func TestOnlyDialectNamesTheRoutesThatGenerate(t *testing.T) {
	inspectProduct(t, mayNameRoutes, func(n ast.Node) string {
		if _, generates := dialect.FormOf(textOf(n)); generates {
			return textOf(n) + ": use the constant of package dialect"
		}
		return ""
	})
}

func TestOnlyTheTableSaysWhatARouteDoes(t *testing.T) {
	inspectProduct(t, []string{"../internal/engine/enginetest/", "../internal/clustertest/"}, comparesLiteralRoute)
	inspectProduct(t, mayListRoutes, listsRoutes)
}

func TestListsOfRoutesAndLiteralPathsAreFound(t *testing.T) {
	for code, want := range map[string]bool{
		`path == "/api/show"`:                           true,
		`"/tokenize" != path`:                           true,
		`func() { switch path { case "/api/pull": } }`:  true,
		`[]string{"/api/pull", "/api/push", "/rerank"}`: true,
		`NewNames("/api/pull /api/push /api/show")`:     true,
		`map[string]bool{dialect.PullRoute: true, dialect.PushRoute: true, "/rerank": true}`:       true,
		`func() { switch path { case dialect.PullRoute, dialect.PushRoute, dialect.CopyRoute: } }`: true,
		`path == dialect.PullRoute || path == dialect.PushRoute || path == dialect.CopyRoute`:      true,

		`path == dialect.PullRoute || path == dialect.DeleteRoute`: false,
		`get(ctx, "/api/tags")`: false,
		`path == "/healthz"`:    false,
	} {
		expression, err := parser.ParseExpr(code)
		if err != nil {
			t.Fatal(err)
		}
		found := false
		for n := range ast.Preorder(expression) {
			found = found || comparesLiteralRoute(n)+listsRoutes(n) != ""
		}
		if found != want {
			t.Errorf("%s: got %v, want %v", code, found, want)
		}
	}
}

func comparesLiteralRoute(node ast.Node) string {
	var compared []ast.Expr
	switch n := node.(type) {
	case *ast.BinaryExpr:
		if n.Op == token.EQL || n.Op == token.NEQ {
			compared = []ast.Expr{n.X, n.Y}
		}
	case *ast.CaseClause:
		compared = n.List
	}

	for _, operand := range compared {
		if path := dialect.RouteAt(textOf(operand)).Path; path != "" {
			return "a path is compared with " + path + ": ask dialect.RouteAt what the route does, or use its constant"
		}
	}
	return ""
}

// listsRoutes lets two routes pass, which are often a special case. Three are a kind of route.
func listsRoutes(node ast.Node) string {
	var parts []ast.Expr
	switch n := node.(type) {
	case *ast.BinaryExpr, *ast.BasicLit:
		parts = []ast.Expr{n.(ast.Expr)}
	case *ast.CaseClause:
		parts = n.List
	case *ast.CompositeLit:
		parts = n.Elts
	}

	if countRoutes(parts...) >= 3 {
		return "this is a list of routes: give them a trait in dialect/routes.go"
	}
	return ""
}

// countRoutes counts the routes that are operands or keys, by their paths or their constants.
func countRoutes(parts ...ast.Expr) (count int) {
	for _, part := range parts {
		switch n := part.(type) {
		case *ast.BinaryExpr:
			count += countRoutes(n.X, n.Y)
		case *ast.KeyValueExpr:
			count += countRoutes(n.Key)
		case *ast.SelectorExpr:
			if types.ExprString(n.X) == "dialect" && strings.HasSuffix(n.Sel.Name, "Route") {
				count++
			}
		case *ast.BasicLit:
			isNoRoute := func(word string) bool { return dialect.RouteAt(word).Path == "" }
			count += len(slices.DeleteFunc(strings.Fields(textOf(n)), isNoRoute))
		}
	}
	return count
}

// textOf returns the value of a string literal, and "" for any other node.
func textOf(n ast.Node) (text string) {
	if literal, is := n.(*ast.BasicLit); is {
		text, _ = strconv.Unquote(literal.Value)
	}
	return text
}
