package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// news is the time in which all nodes learn of a change at one of them.
const news = 3 * time.Second

// simulate runs a test on a simulated cluster, beside other tests.
func simulate(t *testing.T, test func(t *testing.T, c *clustertest.Cluster)) {
	t.Helper()
	t.Parallel()
	clustertest.Run(t, test)
}

// runOn runs the program on a node's host. It returns the exit status and all output.
func runOn(t *testing.T, n *clustertest.Node, args ...string) (status int, output string) {
	var out strings.Builder
	program := root()
	program.SetArgs(args)
	program.SetIn(strings.NewReader(""))
	program.SetOut(&out)
	program.SetErr(&out)
	status = execute(context.WithValue(t.Context(), networkKey{}, n.Host), program)
	return status, strings.ReplaceAll(out.String(), programName(false), "ollamamax")
}

// askNode is runOn for a command that talks to the node. It has the node's local secret, unless args has another --token.
func askNode(t *testing.T, n *clustertest.Node, args ...string) (status int, output string) {
	if !slices.Contains(args, "--token") {
		args = append(args, "--token", n.Secret())
	}
	return runOn(t, n, append(args, "--api", n.URL())...)
}

// command is askNode for a line of words. The command must end with this status, and print all the parts. It returns the output.
// A part is a datum, such as a model, a node or a flag. Sentences belong in a transcript.
func command(t *testing.T, n *clustertest.Node, line string, want int, parts ...string) string {
	t.Helper()
	status, output := askNode(t, n, strings.Fields(line)...)
	if status != want || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(output, part) }) {
		t.Fatalf("%s on %s: status %d, want %d and %q:\n%.2000s", line, n.Name, status, want, parts, output)
	}
	return output
}

// wantField runs a command with --json. The command must succeed, and print this value at the gjson path.
func wantField(t *testing.T, n *clustertest.Node, line, path, want string) {
	t.Helper()
	output := command(t, n, line+" --json", 0, "{")

	// Standard error may have printed progress before the JSON.
	if got := gjson.Get(output[strings.Index(output, "{"):], path).String(); got != want {
		t.Fatalf("%s on %s: got %q at %s, want %q:\n%.2000s", line, n.Name, got, path, want, output)
	}
}

// wantStatus fails the test unless the response has this status, and contains all the parts.
func wantStatus(t *testing.T, r clustertest.Response, want int, parts ...string) {
	t.Helper()
	if r.Status != want || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(r.Body, part) }) {
		t.Fatalf("%v, want %d and %q", r, want, parts)
	}
}

// wantServed fails the test unless a prompt for the model is answered by the holder.
func wantServed(t *testing.T, asked *clustertest.Node, model string, holder *clustertest.Node) {
	t.Helper()
	if r := asked.Generate(model, "x"); r.Status != 200 || r.Node != holder.Name {
		t.Fatalf("%s at %s: %v, want it from %s", model, asked.Name, r, holder.Name)
	}
}
