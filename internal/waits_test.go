package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The ways in which a test with real processes can depend on the machine's speed, each with its remedy.
const (
	ownLimit      = "a wait with a limit of its own: use eventually, or patience"
	timeAssertion = "an upper bound on a time: observe the cause, or call checkFigure"
)

var (
	// inNoTier matches the files whose tests run only in `make field`, `make chaos` or `make figures`.
	inNoTier = regexp.MustCompile(`^(field|chaos|docker|kubernetes|storm)_`)

	mentionsTime   = regexp.MustCompile(`\btime\.(Since|Millisecond|Second|Minute)\b`)
	isFixedTime    = regexp.MustCompile(`^(\d+ ?\* ?)?time\.(Millisecond|Second|Minute)$`)
	failsTest      = regexp.MustCompile(`\.(Fatalf?|Errorf?|Fail|FailNow)$`)
	takesTimeLimit = regexp.MustCompile(`^(context\.WithTimeout|net\.DialTimeout|time\.Now\(\)\.Add)$`)
)

func TestEndToEndTestsDoNotDependOnTheMachinesSpeed(t *testing.T) {
	paths, err := filepath.Glob("../e2e/*_test.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("got %d files and %v, want the end-to-end tests", len(paths), err)
	}

	for _, path := range paths {
		if inNoTier.MatchString(filepath.Base(path)) {
			continue
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		findTimeLimits(file, func(at ast.Node, pattern string) { t.Errorf("%s: %s", files.Position(at.Pos()), pattern) })
	}
}

func TestTimeLimitsAreFound(t *testing.T) {
	for code, want := range map[string][]string{
		"context.WithTimeout(ctx, 20*time.Second)":                   {ownLimit},
		"context.WithTimeout(ctx, patience)":                         nil,
		"_ = http.Client{Timeout: time.Minute}":                      {ownLimit},
		"end := time.Now().Add(time.Minute)":                         {ownLimit},
		"select { case <-time.After(time.Minute): t.Fatal() }":       {ownLimit},
		"select { case <-time.After(time.Second): poll() }":          nil,
		"if err != nil || time.Since(began) > limit { t.Fail() }":    {timeAssertion},
		"if took >= 5*time.Second { t.Errorf(text) }":                {timeAssertion},
		"if time.Since(began) > patience { t.Fatal() }":              nil,
		"if took < 5*time.Second { t.Errorf(text) }":                 nil,
		"figures(t); if took > 5*time.Second { t.Errorf(text) }":     nil,
		"if time.Since(began) > 5*time.Second { return errTooLate }": nil,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func _() { "+code+" }", 0)
		if err != nil {
			t.Fatal(err)
		}

		var got []string
		findTimeLimits(file, func(_ ast.Node, pattern string) { got = append(got, pattern) })
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// findTimeLimits reports the limits in a file, except in the functions that only `make figures` runs.
func findTimeLimits(file *ast.File, report func(at ast.Node, pattern string)) {
	isFigures := func(name string) bool { return name == "figures" }
	ast.Inspect(file, func(node ast.Node) bool {
		if function, ok := node.(*ast.FuncDecl); ok {
			return !callsAny(function, isFigures)
		}
		if limit := limitOf(node); limit != nil && isFixedTime.MatchString(types.ExprString(limit)) {
			report(node, ownLimit)
		}
		if check, ok := node.(*ast.IfStmt); ok && boundsTime(check.Cond) && callsAny(check.Body, failsTest.MatchString) {
			report(node, timeAssertion)
		}
		return true
	})
}

// limitOf returns the duration after which a piece of code gives up, or nil.
func limitOf(node ast.Node) ast.Expr {
	switch node := node.(type) {
	case *ast.CallExpr:
		if takesTimeLimit.MatchString(types.ExprString(node.Fun)) {
			return node.Args[len(node.Args)-1]
		}
	case *ast.KeyValueExpr:
		if types.ExprString(node.Key) == "Timeout" {
			return node.Value
		}
	case *ast.CommClause:
		if node.Comm != nil && callsAny(node, failsTest.MatchString) {
			return timerOf(node.Comm)
		}
	}
	return nil
}

// timerOf returns the argument of time.After in a statement, or nil.
func timerOf(statement ast.Stmt) ast.Expr {
	for node := range ast.Preorder(statement) {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "time.After" {
			return call.Args[0]
		}
	}
	return nil
}

// boundsTime reports whether a condition asks if a time is above a limit other than patience.
func boundsTime(condition ast.Expr) bool {
	for node := range ast.Preorder(condition) {
		comparison, ok := node.(*ast.BinaryExpr)
		if !ok || (comparison.Op != token.GTR && comparison.Op != token.GEQ) {
			continue
		}
		text := types.ExprString(comparison)
		if mentionsTime.MatchString(text) && !strings.HasSuffix(text, " patience") {
			return true
		}
	}
	return false
}

func callsAny(code ast.Node, matches func(name string) bool) bool {
	for node := range ast.Preorder(code) {
		if call, ok := node.(*ast.CallExpr); ok && matches(types.ExprString(call.Fun)) {
			return true
		}
	}
	return false
}
