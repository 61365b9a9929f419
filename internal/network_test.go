package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// systemNetwork matches the names that lead to the operating system's network, by the package that has them.
var systemNetwork = map[string]*regexp.Regexp{
	"net": regexp.MustCompile(`^(Dial.*|Listen(Config|Packet|TCP|UDP|IP|Unix.*|MulticastUDP)?|(Default)?Resolver|` +
		`Lookup(Addr|CNAME|Host|IP|MX|NS|SRV|TXT)|Resolve.*Addr|Interface(s|Addrs|By.*))$`),
	"net/http":   regexp.MustCompile(`^(Default(Transport|Client)|Get|Head|Post|PostForm|ListenAndServe.*)$`),
	"crypto/tls": regexp.MustCompile(`^(Dial.*|Listen)$`),
}

// neededField names the field without which a value of net/http uses the operating system's network.
var neededField = map[string]string{"Transport": "DialContext", "Client": "Transport"}

// exception allows a use in the files whose path has a beginning. The use "" stands for all.
type exception struct{ path, use, reason string }

var mayUseSystemNetwork = []exception{
	{"internal/netx/", "", "it is the way to the network"},
	{"internal/lib/testenv/", "", "it tells tests what this machine can do"},

	// These talk to other processes of this computer, which a simulation does not have.
	{"internal/demo/", "", "the demo starts its nodes as processes"},
	{"internal/lib/process/", "net.Listen", "it finds a free port for a child process"},
	{"internal/service/stop.go", "net.Dial", "systemd listens on a Unix socket"},
	{"internal/service/port_proxy.go", "net.ResolveTCPAddr", "systemd listens where Ollama would"},
	{"internal/service/port_listener.go", "net.Dial", "the proxy looks for Ollama's service"},
	{"internal/portproxy/", "", "the proxy and the node talk over a Unix socket"},
	{"internal/split/lend/", "", "llama.cpp's processes lend and borrow the memory"},
	{"internal/engine/runner/", "net.Dialer", "a runner is found in the table of processes"},
	{"internal/engine/saving.go", "http.Transport without DialContext", "it leads to a runner"},

	// These need what only the operating system's network has, and do not run on another.
	{"internal/wake/packet.go", "", "Wake-on-LAN needs hardware addresses and broadcasts"},
	{"internal/mesh/stun.go", "net.DefaultResolver", "STUN needs UDP"},
	{"internal/mesh/portmap_limit.go", "http.DefaultTransport", "UPnP needs multicast"},
	{"internal/engine/site.go", "net.Interfaces", "hardware addresses identify a machine"},
	{"internal/models/registry/entrance.go", "net.Interfaces", "a bridge to containers is known by its name"},
	{"internal/models/registry/listen.go", "net.ListenConfig", "it binds a socket to such a bridge"},

	{"internal/mesh/finder_dns.go", "net.Resolver", "it dials its DNS server on the given network"},
}

// Without this law, a node on a simulated network would silently use the real one.
func TestProductCodeUsesOnlyTheNetworkThatItIsGiven(t *testing.T) {
	needed := map[int]bool{}
	for _, file := range productFiles(t) {
		source, err := os.ReadFile("../" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, use := range systemNetworkUses(t, string(source)) {
			i := slices.IndexFunc(mayUseSystemNetwork, func(e exception) bool {
				return strings.HasPrefix(file, e.path) && (e.use == "" || e.use == use)
			})
			needed[i] = true
			if i < 0 {
				t.Errorf("%s uses %s: take a netx.Network instead", file, use)
			}
		}
	}
	for i, e := range mayUseSystemNetwork {
		if !needed[i] {
			t.Errorf("%s no longer needs its exception (%s)", e.path, e.reason)
		}
	}
}

func TestUsesOfTheSystemNetworkAreFound(t *testing.T) {
	for code, want := range map[string]string{
		`net.Listen("tcp", "")`:                  "net.Listen",
		`net.DialTimeout("tcp", "", 0)`:          "net.DialTimeout",
		`new(net.Dialer)`:                        "net.Dialer",
		`net.ListenConfig{}`:                     "net.ListenConfig",
		`net.DefaultResolver.LookupIP`:           "net.DefaultResolver",
		`web.DefaultClient`:                      "http.DefaultClient",
		`&web.Transport{Proxy: nil}`:             "http.Transport without DialContext",
		`new(web.Transport)`:                     "http.Transport without DialContext",
		`web.Client{Timeout: 1}`:                 "http.Client without Transport",
		`&web.Transport{DialContext: n.Dial}`:    "",
		`func(net.Listener, *web.Transport) { }`: "",
	} {
		got := systemNetworkUses(t, `package p; import ("net"; web "net/http"); var _ = `+code)
		if strings.Join(got, ", ") != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// productFiles returns the paths of the Go files that are neither tests nor in a package for tests, from the root of the tree.
func productFiles(t *testing.T) (files []string) {
	for _, root := range []string{"internal", "cmd"} {
		err := fs.WalkDir(os.DirFS(".."), root, func(file string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
			case d.IsDir() && strings.HasSuffix(file, "test") && file != "internal/selftest":
				return fs.SkipDir
			case strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go"):
				files = append(files, file)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// systemNetworkUses describes each place at which a Go file reaches the operating system's network.
func systemNetworkUses(t *testing.T, source string) (uses []string) {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	checkFields := func(typ ast.Expr, fields []ast.Expr) {
		pkg, name := importedName(file, typ)
		if field := neededField[name]; pkg == "net/http" && field != "" && !hasField(fields, field) {
			uses = append(uses, "http."+name+" without "+field)
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			pkg, name := importedName(file, node)
			if names := systemNetwork[pkg]; names != nil && names.MatchString(name) {
				uses = append(uses, path.Base(pkg)+"."+name)
			}
		case *ast.CompositeLit:
			checkFields(node.Type, node.Elts)
		case *ast.CallExpr:
			if isName(node.Fun, "new") {
				checkFields(node.Args[0], nil)
			}
		}
		return true
	})
	return uses
}

// importedName returns the import path and the name in an expression such as http.Client, or else "".
func importedName(file *ast.File, e ast.Expr) (pkg, name string) {
	selector, ok := e.(*ast.SelectorExpr)
	if !ok {
		return "", ""
	}
	for _, spec := range file.Imports {
		pkg, _ = strconv.Unquote(spec.Path.Value) // the parser has checked it
		local := path.Base(pkg)
		if spec.Name != nil {
			local = spec.Name.Name
		}
		if isName(selector.X, local) {
			return pkg, selector.Sel.Name
		}
	}
	return "", ""
}

func hasField(fields []ast.Expr, name string) bool {
	return slices.ContainsFunc(fields, func(e ast.Expr) bool {
		field, ok := e.(*ast.KeyValueExpr)
		return ok && isName(field.Key, name)
	})
}

func isName(e ast.Expr, name string) bool {
	ident, ok := e.(*ast.Ident)
	return ok && ident.Name == name
}
