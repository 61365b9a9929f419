package main

import (
	"strings"
	"testing"
)

func TestFaultsSayWhatToDo(t *testing.T) {
	body := inLocalZone(`{"faults":[{"id":"node_dead-1","class":"node_dead","severity":"critical","what":"attic stopped answering","cause":"It has no power","cluster":"Other machines continue its answers",
		"person":"Check its power","since":"2025-06-02T08:00:00Z","ended":null,"timeline":[{"text":"no sign of life"},{"text":"over"}]},{"id":"slow-2","what":"desk writes much slower than usual","since":"2025-06-01T12:00:00Z","ended":"2025-06-01T12:43:00.4Z"}],
		"remedies":[{"id":"a1","state":"proposed","what":"restart the engine of attic","fault":"node_dead-1"},{"id":"b2","state":"done","what":"unload models","fault":"another"}],
		"coming":{"predictions":[{"what":"A disk of attic will be full","evidence":"12 GB are free","cluster":"It waits","person":"Delete files","earliest":"2025-06-06T12:00:00Z","likely":"2025-06-06T15:00:00Z","latest":"2025-06-07T12:00:00Z"}],"scored":20,"came_true":17}}`)
	n := startFakeNode(t, 200, body)
	var cases outputCases
	cases.add("active, resolved and predicted faults", n.output(t, "faults"))
	if want := "GET /api/v1/faults"; n.path != want {
		t.Errorf("got the request %s, want %s", n.path, want)
	}
	if got := n.output(t, "faults --json"); got != body {
		t.Errorf("--json: got %q, want the response", got)
	}

	back := `{"faults":[{"what":"tower stopped answering","severity":"critical","since":"2025-06-01T12:00:00Z","ended":null,"timeline":[{"at":"2025-06-01T12:00:00Z","text":"refused"},{"at":"2025-06-01T12:01:00Z","text":"over"},{"at":"2025-06-01T12:09:00Z","text":"again"}]}]}`
	cases.add("a fault that is back", startFakeNode(t, 200, inLocalZone(back)).output(t, "faults"))
	cases.add("no faults", startFakeNode(t, 200, `{"faults":[]}`).output(t, "faults"))
	cases.want(t, "faults")
}

func TestALongErrorLeavesTheTableOfPlansReadable(t *testing.T) {
	body := `{"plans":[{"id":"a1","state":"proposed","what":"restart the engine of mini","why":"it hangs","since":"2025-06-01T12:00:00Z"},
		{"id":"b2","state":"failed","what":"copy m to mini","why":"copies: 1, wanted: 2","since":"2025-06-01T12:00:00Z","error":"node a: not here\nnode b: no such host"}]}`
	out := startFakeNode(t, 200, inLocalZone(body)).output(t, "plans")
	wantOutput(t, "plans", out)
	if header, _, _ := strings.Cut(out, "\n"); len(header) > 100 {
		t.Errorf("got a table of %d columns, want at most 100", len(header))
	}
}
