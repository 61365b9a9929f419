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

// sentences are the fields that are written for users. Code reads the cluster.Cause beside them.
var sentences = []string{"Why", "why", "Unavailable", "NoWake", "Apart", "Spread", "BadSettings", "What", "Advice", "Evidence"}

// searches are the functions of package strings that look into a text.
var searches = []string{"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "Index", "EqualFold", "Split"}

func isSentence(e ast.Expr) bool {
	field, ok := e.(*ast.SelectorExpr)
	if ok && field.Sel.Name == "Text" { // of a symptom, an event or a reason
		return isSentence(field.X)
	}
	return ok && slices.Contains(sentences, field.Sel.Name)
}

// isWords reports whether an expression is a text that is not empty, or the text of an error.
func isWords(e ast.Expr) bool {
	if call, ok := e.(*ast.CallExpr); ok {
		method, ok := call.Fun.(*ast.SelectorExpr)
		return ok && method.Sel.Name == "Error"
	}
	text, ok := e.(*ast.BasicLit)
	return ok && text.Kind == token.STRING && len(text.Value) > 2
}

func readsSentence(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		return (n.Op == token.EQL || n.Op == token.NEQ) && (isSentence(n.X) && isWords(n.Y) || isWords(n.X) && isSentence(n.Y))
	case *ast.CallExpr:
		function, ok := n.Fun.(*ast.SelectorExpr)
		if !ok {
			return false
		}
		from, ok := function.X.(*ast.Ident)
		return ok && from.Name == "strings" && slices.Contains(searches, function.Sel.Name) && len(n.Args) == 2 && isSentence(n.Args[0])
	}
	return false
}

func TestNoCodeDecidesByReadingASentence(t *testing.T) {
	for _, root := range []string{"../internal", "../cmd"} {
		err := filepath.WalkDir(root, func(path string, _ os.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files := token.NewFileSet()
			f, err := parser.ParseFile(files, path, nil, 0)
			if err != nil {
				return err
			}
			for n := range ast.Preorder(f) {
				if readsSentence(n) {
					t.Errorf("%s reads a sentence: give it a cluster.Cause", files.Position(n.Pos()))
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
