package main

import (
	"strings"
	"testing"
)

func TestRequestsShowWhyAResponseWasSlow(t *testing.T) {
	n := startFakeNode(t, 200, inLocalZone(`{"requests":[{"id":"x","caller":"10.0.0.7 curl/8","asked":"laptop","model":"qwen3","state":"done","node":"studio","priority":"normal",
		"since":"2025-06-01T12:00:00Z","context":16384,"pieces":80,"resumes":1,"waited":"3.1s","first":"3.4s","took":"9.25s","status":200,"why":"waited 3.1s for studio: all were busy"}],"missing":["attic"]}`))
	var cases outputCases
	cases.add("a slow response", n.output(t, "requests --recent --all"))
	if want := "recent=true&all=true"; n.query != want {
		t.Errorf("got the query %s, want %s", n.query, want)
	}

	for _, line := range []string{"requests", "requests --recent --all"} {
		cases.add("no requests: "+line, startFakeNode(t, 200, `{"requests":[]}`).output(t, line))
	}
	cases.want(t, "requests")
}

func TestExplainListsConversations(t *testing.T) {
	n := startFakeNode(t, 200, `{"model":"qwen3","chosen":"studio","reason":"model loaded, free","candidates":[{"node":"studio"}],
		"conversations":[{"node":"attic","turns":7,"tokens":21000,"why":"the conversation stays"}]}`)
	wantOutput(t, "explain/conversations", n.output(t, "explain qwen3"))
}

func TestExplainShowsTheChosenMachineAndWhyNotTheOthers(t *testing.T) {
	n := startFakeNode(t, 200, `{"model":"qwen3","chosen":"studio","reason":"model loaded, free","candidates":[
		{"node":"studio","loaded":true,"busy":0,"slots":2,"context":4096,"score":"2.1s"},{"node":"attic","why":"not reachable","slots":1,"score":"9s"}]}`)
	var cases outputCases
	cases.add("two candidates", n.output(t, "explain qwen3"))
	if n.path != "POST /api/v1/schedule/explain" || !strings.Contains(n.body, `"model":"qwen3"`) {
		t.Errorf("got %s with %s, want a request to explain qwen3", n.path, n.body)
	}

	n = startFakeNode(t, 200, `{"model":"qwen3","chosen":"laptop","reason":"no machine has the model","candidates":[]}`)
	cases.add("no candidates", n.output(t, "explain qwen3"))
	cases.want(t, "explain/candidates")
}
