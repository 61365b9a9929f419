package local

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// tooLong is a text that grownPlan's window does not hold.
var tooLong = strings.Repeat("the ", 5000)

// followUp is a conversation whose last question refers to the response before it.
var followUp = `[{"role":"user","content":"` + tooLong + `"},` +
	`{"role":"assistant","content":"ANSWER"},{"role":"user","content":"Why?"}]`

// overflow is a request that is too long for grownPlan, and the Ollama that gets it.
type overflow struct {
	route, fields string
	version       string
	usual         int // the default window
}

// trim returns the body as the node would send it.
func (o overflow) trim(t *testing.T) string {
	t.Helper()
	v := new(renderer).visit(t, o.route, "m", o.fields)
	v.target = (&cluster.Node{Engine: &cluster.Engine{Version: o.version}}).Main()
	v.model.Default = o.usual
	v.loads = 1 // it has loaded the grown window
	v.tokens = v.Body.Len() / 4
	if err := v.trim(grownPlan); err != nil {
		t.Fatal(err)
	}
	return string(v.text())
}

func TestTrimmingKeepsTheResponseThatAFollowUpRefersTo(t *testing.T) {
	got := overflow{route: dialect.ChatRoute, fields: `"messages":` + followUp, usual: 2048}.trim(t)
	if strings.Contains(got, tooLong) || !strings.Contains(got, "ANSWER") {
		t.Errorf("the engine gets %.200s", got)
	}
}

func TestTrimmingKeepsTheTaskWhenItGivesBackAMessage(t *testing.T) {
	messages := `"messages":[{"role":"user","content":"TASK"},` +
		`{"role":"assistant","content":"` + tooLong + `"},{"role":"tool","content":"RESULT"},` +
		`{"role":"assistant","content":"next"},{"role":"tool","content":"done"}]`
	got := overflow{route: dialect.ChatRoute, fields: messages, usual: 2048}.trim(t)
	if strings.Contains(got, tooLong) {
		t.Fatal("nothing is trimmed")
	}
	for _, part := range []string{"TASK", "RESULT"} {
		if !strings.Contains(got, part) {
			t.Errorf("%s is lost: %s", part, got)
		}
	}
}

func TestTheNodeTrimsOnlyInAGrownWindowAndIfOllamaWouldTruncate(t *testing.T) {
	const auto, disabled = `"truncation":"auto",`, `"truncation":"disabled",`
	for name, tc := range map[string]struct {
		truncation, version string
		usual               int
		trims               bool
	}{
		"an older Ollama":           {version: "0.40.15", usual: 2048, trims: true},
		"truncation is disabled":    {truncation: disabled, version: "0.40.15", usual: 2048},
		"a newer Ollama":            {version: "0.40.16", usual: 2048},
		"a newer Ollama, with auto": {truncation: auto, version: "0.40.16", usual: 2048, trims: true},
		"the default window":        {truncation: auto, version: "0.40.16", usual: grownPlan.Tokens},
	} {
		request := overflow{
			route: dialect.ResponsesRoute, fields: tc.truncation + `"input":` + followUp, version: tc.version, usual: tc.usual,
		}
		if trims := !strings.Contains(request.trim(t), tooLong); trims != tc.trims {
			t.Errorf("%s: the node trims: %t", name, trims)
		}
	}
}
