package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// The ways around local.Engines.Send.
const (
	namesWindow    = "names num_ctx or OLLAMA_CONTEXT_LENGTH"
	makesWay       = "calls MakeWay"
	takesTransport = "takes a transport to the engines"
	namesRoute     = "can reach an engine, and names a route that loads a model"
)

var (
	windowName = regexp.MustCompile(`^num_ctx$|"num_ctx[",]|^OLLAMA_CONTEXT_LENGTH=?$`)
	routePath  = regexp.MustCompile(`^(http://[^/]*)?/(api/(generate|chat|embed|embeddings)|` +
		`v1/(chat/completions|completions|embeddings|messages|responses)|completion)$`)
	routeName = regexp.MustCompile(`(?i)^(generate|chat|\w*completions|messages|responses|\w*embed\w*)Route$`)
	// engineTransport matches the transports that package node has, and nearEngines the packages that have or get one.
	engineTransport = regexp.MustCompile(`\bn\.(engine|engines|fallbacks|split)(\.(Own|Main|RoundTrip))?$`)
	nearEngines     = regexp.MustCompile(`^internal/(node|engine|models|fallback|split|promptcache)/`)
)

var mayBypassSend = []exception{
	{"internal/gateway/local/", "", "it is the way into the engines"},
	{"internal/node/local.go", takesTransport, "it builds that way"},
	{"internal/node/node.go", takesTransport, "it stacks the transports that lie behind Send"},
	{"internal/node/models.go", takesTransport, "models are pulled, copied and deleted on it"},
	{"internal/promptcache/queue.go", makesWay, "Send calls it when a request takes its turn"},

	// These really load or use a model.
	{"internal/split/group.go", namesRoute, "a split model's private Ollama loads it at its start"},
	{"internal/split/parts.go", namesWindow, "that Ollama has the one window for which memory was borrowed"},
	{"internal/split/options.go", "", "it removes num_ctx from the requests for that Ollama"},
	{"internal/engine/runner/runner.go", namesRoute, "the KV cache is tried in a runner that is already loaded"},
	{"internal/models/preload.go", namesRoute, "it asks another node, whose gateway calls Send"},
	{"internal/models/scoring/blobs.go", namesRoute, "it unloads a scoring copy to delete it, also in uninstall, which has no gateway"},

	// These only read.
	{"internal/dialect/request.go", namesWindow, "it reads a client's request"},
	{"internal/models/gguf/layout.go", namesWindow, "it reads a model's parameters"},
	{"internal/engine/llamaswap.go", namesRoute, "it lists the routes that an engine serves"},
	{"internal/engine/llamaserver.go", namesRoute, "it reads that list"},
	{"internal/engine/routes.go", namesRoute, "it looks for routes with requests that name no model"},
	{"internal/split/planner/planner.go", namesWindow, "it reads the engine's settings"},
	{"internal/fallback/order.go", namesRoute, "it prices the requests that come from Send"},
}

// A load that Send does not see saves no KV cache first, and may shrink a window that an agent needs.
func TestOnlyGatewayLocalLoadsUsesAndUnloadsModels(t *testing.T) {
	needed := map[int]bool{}
	for _, file := range productFiles(t) {
		source, err := os.ReadFile("../" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, use := range bypasses(t, file, string(source)) {
			i := slices.IndexFunc(mayBypassSend, func(e exception) bool {
				return strings.HasPrefix(file, e.path) && (e.use == "" || e.use == use)
			})
			needed[i] = true
			if i < 0 {
				t.Errorf("%s %s: use Send, Load or Unload of local.Engines instead", file, use)
			}
		}
	}
	for i, e := range mayBypassSend {
		if !needed[i] {
			t.Errorf("%s no longer needs its exception (%s)", e.path, e.reason)
		}
	}
}

func TestWaysAroundSendAreFound(t *testing.T) {
	for code, want := range map[string]string{
		`options["num_ctx"]`:                                 namesWindow,
		`"{\"num_ctx\":1}"`:                                  namesWindow,
		"struct{ N int `json:\"num_ctx,omitempty\"` }{}":     namesWindow,
		`n.prompts.MakeWay`:                                  makesWay,
		`Deps{Engine: n.engines.Own()}`:                      takesTransport,
		`Deps{Engine: n.fallbacks}`:                          takesTransport,
		`n.engine.RoundTrip(r)`:                              takesTransport,
		`do(dialect.EmbedRoute)`:                             namesRoute,
		`post("http://engine/api/generate")`:                 namesRoute,
		`say("lower num_ctx", "/api/pull", n.engine.Busy())`: "",
	} {
		if got := bypasses(t, "internal/node/new.go", "package p; var _ = "+code); strings.Join(got, ", ") != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// bypasses returns the ways around Send that a Go file has.
func bypasses(t *testing.T, name, source string) (uses []string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	note := func(use string, found bool) {
		if found && !slices.Contains(uses, use) {
			uses = append(uses, use)
		}
	}
	inNode, nearEngine := strings.HasPrefix(name, "internal/node/"), nearEngines.MatchString(name)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.BasicLit:
			text, _ := strconv.Unquote(node.Value) // "" for a number
			note(namesWindow, windowName.MatchString(text))
			note(namesRoute, nearEngine && routePath.MatchString(text))
		case *ast.Ident:
			note(namesRoute, nearEngine && routeName.MatchString(node.Name))
		case *ast.SelectorExpr:
			text := types.ExprString(node)
			note(makesWay, node.Sel.Name == "MakeWay")
			note(takesTransport, inNode && engineTransport.MatchString(text))
			_, onField := node.X.(*ast.SelectorExpr)
			return !onField // n.engine.Busy does not hand out n.engine
		}
		return true
	})
	return uses
}
