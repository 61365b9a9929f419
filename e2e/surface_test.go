package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// surface is what other programs can rely on, as one line for each fact. The settings are in stored_settings_test.go.
type surface map[string]bool

// always ends the line of a field that no response leaves out.
const always = ", always"

func (s surface) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

// withdrawn matches the lines of surface.txt that are gone on purpose. CHANGELOG.md must name each as a step of the upgrade.
var withdrawn = []*regexp.Regexp{
	// These described the context windows that a node chose itself.
	regexp.MustCompile(`\.loaded\[\]\.overgrown[ .]`),
	regexp.MustCompile(`\.(models|candidates)\[\]\.max_context(_cause)? `),
	regexp.MustCompile(`/fit 200 json \.nodes\[\]\.context `),
	regexp.MustCompile(`/selftest 200 .*\.(checks|finished)\[\]\.context `),
}

func TestWhatThePreviousReleaseOfferedIsStillThere(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	today := surfaceOf(t)
	for _, line := range recorded(t, filepath.Join(releases, previousRelease), "surface.txt") {
		isWithdrawn := slices.ContainsFunc(withdrawn, func(r *regexp.Regexp) bool { return r.MatchString(line) })
		if !today[line] && !isWithdrawn {
			t.Errorf("programs rely on this, so bring it back: %s", line)
		}
	}
}

func TestRecordTheSurface(t *testing.T) {
	testenv.Tier(t, "e2e")
	release, today := toRecord(t), surfaceOf(t)
	lines := slices.DeleteFunc(slices.Sorted(maps.Keys(today)), func(line string) bool { return today[line+always] })
	head := "# What programs written against " + release + " can rely on. Never change or delete a line.\n"
	writeRecord(t, release, "surface.txt", head+strings.Join(lines, "\n")+"\n")
}

// surfaceOf finds the surface of the program under test.
func surfaceOf(t *testing.T) surface {
	t.Helper()
	s := surface{}
	_, url := startReadyNode(t, "--engine-url", startFake(t))
	s.addCommands(t)
	s.addExitStatuses(t, url)
	s.addRoutes(t, url)
	s.addMetrics(t)
	return s
}

var (
	helpCommands = regexp.MustCompile(`(?m)^[A-Z][\w ]+:\n((?:  [a-z]+ +[A-Z].*\n)+)`) // a title, and a line for each command
	helpFlag     = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)(?:\[=true\|false\])?( \S+)?  `)
)

// addCommands adds a command with its flags, and the commands below it.
func (s surface) addCommands(t *testing.T, command ...string) {
	t.Helper()
	help, code := run(t, append(slices.Clip(command), "--help")...)
	if code != 0 {
		t.Fatalf("%s --help: %d %s", command, code, help)
	}
	name := strings.Join(append([]string{"ollamamax"}, command...), " ")
	s.add("command %s", name)
	for _, flag := range helpFlag.FindAllStringSubmatch(help, -1) {
		value := ""
		if flag[3] != "" {
			value = " VALUE"
		}
		for spelling := range strings.FieldsSeq(flag[1] + " " + flag[2]) {
			if spelling != "-h" && spelling != "--help" {
				s.add("command %s %s%s", name, spelling, value)
			}
		}
		if flag[2] == "--json" {
			s.addJSONOutput(t, name, command, help)
		}
	}
	for _, list := range helpCommands.FindAllStringSubmatch(help, -1) {
		for line := range strings.Lines(list[1]) {
			s.addCommands(t, append(slices.Clip(command), strings.Fields(line)[0])...)
		}
	}

	// The help leaves out the commands that only repeat another.
	if len(command) == 0 {
		for _, unlisted := range []string{"nodes", "leave", "version"} {
			s.addCommands(t, unlisted)
		}
	}
}

// addJSONOutput adds which route's response a command prints with --json. The lines of that route then describe the output.
func (s surface) addJSONOutput(t *testing.T, name string, command []string, help string) {
	t.Helper()
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"route":"%s %s"}`, r.Method, r.URL.Path)
	}))
	defer echo.Close()
	args := append(slices.Clip(command), "--json", "--api", echo.URL)
	if strings.Contains(help, name+" MODEL") {
		args = append(args, "m")
	}

	// A command that composes its own output, such as update, prints no route.
	text, code := run(t, args...)
	if route := gjson.Get(text, "route"); code == 0 && gjson.Valid(text) && route.Exists() {
		s.add("output of %s --json is the response of %s", name, route)
	}
}

// exitProbes are command lines whose exit status scripts test. NODE is a node with the model m, BROKEN a server that only fails.
var exitProbes = []string{
	"version", "--help", "nonsense", "status --nonsense", "status extra", "drain", "config check",
	"status --api NODE", "status --api BROKEN", "models --api NODE", "doctor --api BROKEN",
	"explain m --api NODE", "undrain node --api NODE", "drain nobody --api NODE", "remove nobody --api NODE",
	"token revoke nothing --api NODE", "key revoke nothing --api NODE", "key create --api NODE", "place m --replicas many --api NODE",
	"config check GOOD", "config check BAD", "config check MISSING", "config show --config GOOD", "restore BAD --api NODE",
}

func (s surface) addExitStatuses(t *testing.T, url string) {
	t.Helper()
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	values := map[string]string{
		"NODE": url, "BROKEN": broken.URL,
		"GOOD": configured(t, ""), "BAD": configured(t, "nonsense: 1\n"), "MISSING": filepath.Join(t.TempDir(), "missing.yaml"),
	}
	for _, probe := range exitProbes {
		args := strings.Fields(probe)
		for i, arg := range args {
			if value, ok := values[arg]; ok {
				args[i] = value
			}
		}
		_, code := run(t, args...)
		s.add("exit status of ollamamax %s is %d", probe, code)
	}
}

// addRoutes adds all routes, and what the OpenAPI document says of them. Tests of internal/node compare real responses with that document.
func (s surface) addRoutes(t *testing.T, url string) {
	t.Helper()
	for pattern := range access.Permissions {
		s.add("route %s", pattern)
	}
	_, text := ask(t, "GET", url+"/api/v1/openapi.json", "")
	f := fields{surface: s, schemas: gjson.Get(text, "components.schemas").Map()}
	for path, methods := range gjson.Get(text, "paths").Map() {
		for method, operation := range methods.Map() {
			route := "route " + strings.ToUpper(method) + " " + path
			s.add("%s", route)
			for _, p := range operation.Get(`parameters.#(in=="query")#`).Array() {
				s.add("%s query %s %s", route, p.Get("name"), p.Get("schema.type"))
			}
			f.addRequest(route+" request ", operation.Get("requestBody.content.application/json.schema"))
			for status, response := range operation.Get("responses").Map() {
				if status == "default" { // nearly all routes have the same errors
					f.addResponse("error ", response.Get("content.application/json.schema"))
					continue
				}
				s.add("%s %s", route, status)
				for media, content := range response.Get("content").Map() {
					f.addResponse(fmt.Sprintf("%s %s %s ", route, status, filepath.Base(media)), content.Get("schema"))
				}
			}
		}
	}
}

// fields adds the fields of JSON Schemas to a surface, with paths as jq writes them.
type fields struct {
	surface
	schemas map[string]gjson.Result // by name
}

// addRequest adds one line for each type of a field, because a request may accept more types later.
func (f fields) addRequest(prefix string, schema gjson.Result) {
	f.walk("", schema, false, func(path string, types []string, _ bool) {
		for _, kind := range types {
			f.add("%s%s %s", prefix, path, kind)
		}
	})
}

// addResponse adds one line with all types of a field, because another type would surprise a program.
func (f fields) addResponse(prefix string, schema gjson.Result) {
	f.walk("", schema, false, func(path string, types []string, required bool) {
		line := prefix + path + " " + strings.Join(types, " or ")
		f.add("%s", line)
		if required {
			f.add("%s", line+always)
		}
	})
}

func (f fields) walk(path string, schema gjson.Result, required bool, found func(path string, types []string, required bool)) {
	if nullable := schema.Get("anyOf.0"); nullable.Exists() {
		schema = nullable
	}
	if ref := schema.Get("$ref"); ref.Exists() {
		schema = f.schemas[filepath.Base(ref.Str)]
	}
	var types []string
	for _, kind := range schema.Get("type").Array() {
		if kind.Str != "null" {
			types = append(types, kind.Str)
		}
	}
	if slices.Sort(types); path != "" && types != nil {
		found(path, types, required)
	}
	for name, property := range schema.Get("properties").Map() {
		f.walk(path+"."+name, property, schema.Get(`required.#(=="`+name+`")`).Exists(), found)
	}
	for _, part := range []string{"items", "additionalProperties"} {
		if elements := schema.Get(part); elements.IsObject() {
			f.walk(path+"[]", elements, false, found)
		}
	}
}

// addMetrics adds the metrics of the reference, which also has those without a series yet. A test of internal/node
// holds it against the code.
func (s surface) addMetrics(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\|([^|]*)\\|").FindAllStringSubmatch(string(text), -1) {
		s.add("metric %s %s", row[1], row[2])
		for label := range strings.FieldsSeq(strings.ReplaceAll(row[3], ",", " ")) {
			s.add("metric %s label %s", row[1], label)
		}
	}
}
