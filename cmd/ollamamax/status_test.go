package main

import (
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestStatusListsMachinesAndTheirProblems(t *testing.T) {
	answer := inLocalZone(`{"cluster_id":"c","leader":"house","term":3,"quorum":true,"voters":3,"nodes":[
{"id":"1","name":"desktop-pc","version":"0.11.0","api_addr":"127.0.0.1:11435","p2p_addrs":["/ip6/fd00::1/tcp/11436/p2p/1","/ip4/192.168.178.101/tcp/11436/p2p/1"],"condition":"alive","state":"active",
 "engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true},"version":"0.40.4","condition":"down","cause":"refused","why":"connection refused"},"models":[{"name":"m"}],"disk_free":812400000000},
{"id":"2","name":"house","version":"0.11.0","api_addr":"127.0.0.1:11445","p2p_addrs":["/ip4/127.0.0.1/tcp/11446/p2p/2"],"condition":"alive","state":"active",
 "engine":{"kind":"ollama","version":"0.40.4","condition":"silent","why":"it answers nothing"},"disk_free":1},
{"id":"3","name":"laptop","version":"0.11.0","condition":"dead","why":"transport error: sent go away","state":"active","last_seen":"2025-06-01T09:49:00Z","engine":{"kind":"ollama","version":"0.40.4","condition":"ready"}},
{"id":"4","name":"attic","version":"0.11.0","condition":"alive","state":"drained","engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true},"condition":"down","cause":"refused","why":"dial tcp 127.0.0.1:11434: connect: connection refused"}}],
"problems":2,"pending":[{"id":"12D3KooWE6vjbvpsXVDqdef53RpYY2GhrfZKNgpqnXDV5qLFsvRt","name":"kitchen","addrs":["/ip4/192.168.178.7/tcp/11436"]}]}`)
	n := startFakeNode(t, 200, answer)
	out := n.output(t, "status")
	wantOutput(t, "status/problems", out)
	for _, line := range strings.Split(out, "\n")[2:7] {
		if len(line) > 100 {
			t.Errorf("%d columns: %s", len(line), line)
		}
	}
	if out, _, err := n.run(t, "status", "--json"); err != nil || out != answer {
		t.Errorf("--json: %v\n%s", err, out)
	}
}

func TestStatusWithoutALeaderAndAfterLeaving(t *testing.T) {
	var cases outputCases
	for name, answer := range map[string]string{
		"without a leader": `{"leader":"","quorum":false,"nodes":[{"name":"a","condition":"alive"},{"name":"b","condition":"suspect"}]}`,
		"after leaving":    `{"leader":"a","quorum":true,"nodes":[{"name":"a","condition":"alive","left":"left by itself"}]}`,
	} {
		cases.add(name, startFakeNode(t, 200, answer).output(t, "status"))
	}
	cases.want(t, "status/membership")
}

func TestStatusNamesEachAccelerator(t *testing.T) {
	n := &cluster.Node{Name: "pc", Condition: cluster.Alive}
	n.Accelerators = []cluster.Accelerator{{Name: "RTX 4090", Memory: cluster.Memory{Total: 24 << 30}, Use: cluster.Used, Busy: new(40), Heat: new(60)}}
	n.Accelerators = append(n.Accelerators, cluster.Accelerator{Name: "RTX\x1b[2J\n3060", Cause: cluster.CauseGPUGone, Why: "it is gone"})
	out := nodesText(false, n)
	wantOutput(t, "status/accelerators", out+"\n")
	if strings.Contains(out, "\x1b") || strings.Contains(out, "\n3060") {
		t.Errorf("got %q, want the control characters of a name escaped", out)
	}
}

func nodesText(atTerminal bool, nodes ...*cluster.Node) string {
	print := func(w *tabwriter.Writer, nodes []*cluster.Node) { printNodes(w, nodes, atTerminal) }
	return strings.Join(printedLines(print, nodes), "\n")
}

func TestStatusHasAColumnForVRAMOnlyAtATerminal(t *testing.T) {
	pc, nas := &cluster.Node{Name: "pc", Condition: cluster.Alive}, &cluster.Node{Name: "nas", Condition: cluster.Alive}
	pc.Room = &cluster.Room{Fast: cluster.Memory{Total: 24 << 30, Free: 12 << 30}}

	var cases outputCases
	cases.add("at a terminal", nodesText(true, pc, nas))
	cases.add("at a terminal, without a GPU", nodesText(true, nas))
	cases.add("in a script", nodesText(false, pc, nas))
	cases.want(t, "status/vram")
}
