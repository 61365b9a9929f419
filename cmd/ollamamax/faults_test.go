package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestFaultsSayWhatToDo(t *testing.T) {
	now := time.Now().Format(time.RFC3339)
	body := fmt.Sprintf(`{"faults":[{"id":"node_dead-1","class":"node_dead","severity":"critical","what":"attic stopped answering","cause":"It has no power","cluster":"Other machines continue its answers",
		"person":"Check its power","since":%q,"ended":null,"timeline":[{"text":"no sign of life"},{"text":"over"}]},{"id":"slow-2","what":"desk writes much slower than usual","since":"2025-06-01T12:00:00Z","ended":"2025-06-01T12:43:00.4Z"}],
		"remedies":[{"id":"a1","state":"proposed","what":"restart the engine of attic","fault":"node_dead-1"},{"id":"b2","state":"done","what":"unload models","fault":"another"}],
		"coming":{"predictions":[{"what":"A disk of attic will be full","evidence":"12 GB are free","cluster":"It waits","person":"Delete files","earliest":"2025-06-06T12:00:00Z","likely":"2025-06-06T15:00:00Z","latest":"2025-06-07T12:00:00Z"}],"scored":20,"came_true":17}}`, now)
	n := startFakeNode(t, 200, body)
	out, _, err := n.run(t, "faults")
	if err != nil || n.path != "GET /api/v1/faults" {
		t.Fatalf("asked %s: %v", n.path, err)
	}
	for _, want := range []string{
		"attic stopped answering (critical, since ", "cause: It has no power.", "Self-healing:   Other machines continue its answers.", "What to do:     Check its power.", "Evidence:       no sign of life.",
		"To let the cluster restart the engine of attic, run `ollamamax plans approve a1`.", "43m0s     desk writes",
		"A disk of attic will be full around Jun 6 ", "Evidence:       12 GB are free.", "Of the last 20 predictions, 17 came true.",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
	if strings.Contains(out, "unload models") || strings.Contains(out, "Evidence:       over") {
		t.Errorf("something else is shown with a fault:\n%s", out)
	}
	back := `{"faults":[{"what":"tower stopped answering","severity":"critical","since":"2025-06-01T12:00:00Z","ended":null,"timeline":[{"at":"2025-06-01T12:00:00Z","text":"refused"},{"at":"2025-06-01T12:01:00Z","text":"over"},{"at":"2025-06-01T12:09:00Z","text":"again"}]}]}`
	if out, _, err := startFakeNode(t, 200, back).run(t, "faults"); err != nil || !strings.Contains(out, "again since ") || !strings.Contains(out, ":09)") || strings.Contains(out, "refused") {
		t.Errorf("a fault that is back: %v\n%s", err, out)
	}
	if out, _, err := n.run(t, "faults", "--json"); err != nil || out != body {
		t.Errorf("--json prints %q, %v", out, err)
	}
	if out, _, err := startFakeNode(t, 200, `{"faults":[]}`).run(t, "faults"); err != nil || !strings.HasPrefix(out, "No active faults") || !strings.Contains(out, "doctor") {
		t.Errorf("%q, %v", out, err)
	}
}

func TestALongErrorLeavesTheTableOfPlansReadable(t *testing.T) {
	body := `{"plans":[{"id":"a1","state":"proposed","what":"restart the engine of mini","why":"it hangs","since":"2025-06-01T12:00:00Z"},
		{"id":"b2","state":"failed","what":"copy m to mini","why":"copies: 1, wanted: 2","since":"2025-06-01T12:00:00Z","error":"node a: not here\nnode b: no such host"}]}`
	out, _, err := startFakeNode(t, 200, body).run(t, "plans")
	lines := strings.Split(out, "\n")
	if err != nil || len(lines) != 9 || len(lines[0]) > 100 || lines[4] != "b2: node a: not here node b: no such host" || !strings.Contains(lines[5], "retries failed replications") || !strings.Contains(lines[7], "plans approve a1") {
		t.Errorf("%v, %d lines\n%s", err, len(lines), out)
	}
}
