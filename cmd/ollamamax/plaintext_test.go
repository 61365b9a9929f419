package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const obeyed = "\x1b\a\r\v\f\x7f\u009b\u202e"

// inJSON returns a response in which each X is the text. The byte 0xff stays in it, as from an engine's own description of a model.
func inJSON(response, text string) string {
	quoted, _ := json.Marshal(text) // a string always marshals
	return strings.ReplaceAll(response, "X", strings.ReplaceAll(string(quoted), `\ufffd`, "\xff"))
}

// The fake node passes the texts on unchecked.
func TestEveryCommandShowsForeignTextAsShortText(t *testing.T) {
	const nodes = `{"quorum":true,"nodes":[{"name":"a","condition":"alive","engine":{"kind":"ollama","condition":"ready","version":X}}]}`
	for _, tc := range []struct {
		command  string
		status   int
		response string
	}{
		{"status", 200, nodes},
		{"nodes", 200, nodes},
		{"doctor", 200, nodes},
		{"top", 200, `{"models":[{"name":X}]}`},
		{"models", 200, `{"models":[{"name":X,"wanted":{"labels":{X:X}}}]}`},
		{"faults", 200, `{"faults":[{"what":X}]}`},
		{"requests", 200, `{"requests":[{"model":X}]}`},
		{"explain m", 200, `{"reason":X}`},
		{"transfers", 200, `{"transfers":[{"model":X}]}`},
		{"usage", 200, `{"usage":[{"model":X}]}`},
		{"audit", 200, `{"entries":[{"what":X}]}`},
		{"key list", 200, `{"keys":[{"models":[X]}]}`},
		{"rm m", 200, `{"kept":[X]}`},
		{"pull m", 200, `{"status":X}`},
		{"pull m", 200, `{"error":X}`},
		{"stop m", 500, `{"error":X}`},
		{"status", 500, `{"error":{"message":X,"hint":X}}`},
		{"status", 502, "SEEN" + obeyed + "\nFORGED"},
	} {
		for _, text := range []string{"SEEN" + obeyed + "\xff\nFORGED", "SEEN" + strings.Repeat("x", 50_000)} {
			stdout, stderr, err := startFakeNode(t, tc.status, inJSON(tc.response, text)).run(t, strings.Fields(tc.command)...)
			out := fmt.Sprintln(stdout, stderr, err)
			harmless := !strings.ContainsAny(out, obeyed) && !strings.Contains(out, "\nFORGED") && utf8.ValidString(out)
			if !strings.Contains(out, "SEEN") || !harmless || len(out) > 8000 {
				t.Errorf("%s with %s: %d bytes: %.500q", tc.command, tc.response, len(out), out)
			}
		}
	}
}

func TestJSONOutputHasTheTrueValues(t *testing.T) {
	text := obeyed + "\n" + strings.Repeat("é", 50_000)
	out, _, err := startFakeNode(t, 200, inJSON(`{"leader":X}`, text)).run(t, "status", "--json")
	var got struct{ Leader string }
	if err != nil || json.Unmarshal([]byte(out), &got) != nil || got.Leader != text || strings.ContainsAny(out, obeyed) {
		t.Errorf("%v: %.200q", err, out)
	}
}

func TestTheLongestTokenIsPrintedWhole(t *testing.T) {
	token := strings.Repeat("t", cluster.MaxToken)
	if out, _, err := startFakeNode(t, 200, inJSON(`{"token":X}`, token)).run(t, "token", "create"); err != nil || out != token+"\n" {
		t.Errorf("%v: %d bytes", err, len(out))
	}
}
