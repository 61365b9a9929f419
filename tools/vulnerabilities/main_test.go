package main

import (
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestOnlyAllowedVulnerabilitiesWithoutAFixPass(t *testing.T) {
	scan := func(id, fixed, function string) string {
		const messages = `{"osv":{}} {"finding":{"osv":%q,"fixed_version":%q,"trace":[{"module":"m","function":%q}]}}`
		return fmt.Sprintf(messages, id, fixed, function)
	}
	const list = "# GO-2 is a comment\n\nGO-1 It is harmless.\n"
	for name, c := range map[string]struct{ scan, list, wantError string }{
		"allowed":              {scan("GO-1", "", "F"), list, ""},
		"not reachable":        {scan("GO-2", "v2", ""), list, ""},
		"the real allowlist":   {scan("GO-2", "", ""), allowlist, ""},
		"new":                  {scan("GO-1", "", "F") + scan("GO-2", "", "F") + scan("GO-2", "", ""), list, "GO-2"},
		"allowed, but fixable": {scan("GO-1", "v2", "F"), list, "update m to v2"},
		"no reason":            {scan("GO-1", "", "F"), "GO-1\n", "the reason"},
		"an empty database":    {`{"config":{}}`, list, "no entries"},
		"truncated output":     {`{"osv":{}} {"finding":`, list, "unexpected EOF"},
	} {
		err := judge(strings.NewReader(c.scan), c.list, io.Discard)
		if (err == nil) != (c.wantError == "") || !strings.Contains(fmt.Sprint(err), c.wantError) {
			t.Errorf("%s: got %v, want %q", name, err, c.wantError)
		}
	}
}

// The allowlist's reasons for Ollama's entries rest on this.
func TestOllamasServerAndFileParsersAreNotLinked(t *testing.T) {
	judged := strings.Fields("anthropic api auth envconfig format harmony internal/agentrequest internal/cloud internal/modelref " +
		"internal/orderedmap internal/toolargs logutil model/parsers openai thinking types/errtypes types/model version")
	linked, err := exec.Command("go", "list", "-C", "../..", "-deps", "./cmd/ollamamax").Output()
	if err != nil {
		t.Fatal(err)
	}
	for path := range strings.FieldsSeq(string(linked)) {
		name, isOllamas := strings.CutPrefix(path, "github.com/ollama/ollama/")
		if isOllamas && !slices.Contains(judged, name) {
			t.Errorf("the binary now links %s: check that the reasons in %s still hold, and add it here", path, allowlistPath)
		}
	}
}
