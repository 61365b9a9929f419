package main

import (
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestStatusListsMachinesAndTheirProblems(t *testing.T) {
	const answer = `{"cluster_id":"c","leader":"house","term":3,"quorum":true,"voters":3,"nodes":[
{"id":"1","name":"desktop-pc","version":"0.9.1","api_addr":"127.0.0.1:11435","p2p_addrs":["/ip6/fd00::1/tcp/11436/p2p/1","/ip4/192.168.178.101/tcp/11436/p2p/1"],"condition":"alive","state":"active",
 "engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true},"version":"0.33.1","condition":"down","cause":"refused","why":"connection refused"},"models":[{"name":"m"}],"disk_free":812400000000},
{"id":"2","name":"house","version":"0.9.1","api_addr":"127.0.0.1:11445","p2p_addrs":["/ip4/127.0.0.1/tcp/11446/p2p/2"],"condition":"alive","state":"active",
 "engine":{"kind":"ollama","version":"0.33.1","condition":"silent","why":"it answers nothing"},"disk_free":1},
{"id":"3","name":"laptop","version":"0.9.1","condition":"dead","why":"transport error: sent go away","state":"active","last_seen":"2025-06-01T09:49:00Z","engine":{"kind":"ollama","version":"0.33.1","condition":"ready"}},
{"id":"4","name":"attic","version":"0.9.1","condition":"alive","state":"drained","engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true},"condition":"down","cause":"refused","why":"dial tcp 127.0.0.1:11434: connect: connection refused"}}],
"problems":2,"pending":[{"id":"12D3KooWE6vjbvpsXVDqdef53RpYY2GhrfZKNgpqnXDV5qLFsvRt","name":"kitchen","addrs":["/ip4/192.168.178.7/tcp/11436"]}]}`
	n := startFakeNode(t, 200, answer)
	out, _, err := n.run(t, "status")
	want := []string{
		"4 nodes, 3 up, leader: house",
		"",
		"NAME STATE ENGINE MODELS DISK FREE VERSION ADDRESS",
		"desktop-pc healthy not running 1 812 GB 0.9.1 192.168.178.101",
		"house healthy slow 0 1 B 0.9.1 127.0.0.1:11445",
		"laptop unreachable since Jun 1 - 0 - 0.9.1 -",
		"attic drained not running 0 - 0.9.1 -",
		"",
		"desktop-pc: ollama is not running: restart Ollama on desktop-pc (on Linux: `sudo systemctl restart ollama`)",
		"house: ollama has not responded for several seconds. It may be busy or stuck, so other nodes are preferred",
		"attic: ollama is not running, or is listening on a different address: start it, or set its address with --engine-url or engine.url",
		"",
		"No node can serve these models now: m:latest",
		"",
		"Active faults: 2. Run `ollamamax faults` for details and what to do.",
		"",
		"These nodes on the local network are not in the cluster. To add them, run `ollamamax token create`:",
		"kitchen 192.168.178.7",
	}
	if got := table(out); err != nil || strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("%v\n%s", err, out)
	}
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
	for answer, want := range map[string]string{
		`{"leader":"","quorum":false,"nodes":[{"name":"a","condition":"alive"},{"name":"b","condition":"suspect"}]}`: "2 nodes, 1 up\nNo quorum: requests are still served, but configuration changes must wait.\n\nNAME ",
		`{"leader":"a","quorum":true,"nodes":[{"name":"a","condition":"alive","left":"left by itself"}]}`:            "This node is no longer in the cluster, and serves only its own models. Run `ollamamax doctor` for the next steps.\n\nNAME ",
	} {
		if out, _, err := startFakeNode(t, 200, answer).run(t, "status"); err != nil || !strings.HasPrefix(out, want) || strings.Contains(out, "on the local network") {
			t.Errorf("%v\n%s", err, out)
		}
	}
}

func TestStatusNamesEachAccelerator(t *testing.T) {
	n := &cluster.Node{Name: "pc", Condition: cluster.Alive}
	n.Accelerators = []cluster.Accelerator{{Name: "RTX 4090", Memory: cluster.Memory{Total: 24 << 30}, Use: cluster.Used, Busy: new(40), Heat: new(60)}}
	n.Accelerators = append(n.Accelerators, cluster.Accelerator{Name: "RTX\x1b[2J\n3060", Cause: cluster.CauseGPUGone, Why: "it is gone"})
	out := nodesText(false, n)
	if !strings.Contains(out, "\npc: RTX 4090, 24 GiB of VRAM, 40 % busy, 60 °C, used by the engine\n") || !strings.HasSuffix(out, "3060: it is gone") ||
		strings.Contains(out, "\x1b") || strings.Contains(out, "\n3060") {
		t.Errorf("%q", out)
	}
}

func nodesText(atTerminal bool, nodes ...*cluster.Node) string {
	print := func(w *tabwriter.Writer, nodes []*cluster.Node) { printNodes(w, nodes, atTerminal) }
	return strings.Join(printedLines(print, nodes), "\n")
}

func TestStatusHasAColumnForVRAMOnlyAtATerminal(t *testing.T) {
	pc, nas := &cluster.Node{Name: "pc", Condition: cluster.Alive}, &cluster.Node{Name: "nas", Condition: cluster.Alive}
	pc.Room = &cluster.Room{Fast: cluster.Memory{Total: 24 << 30, Free: 12 << 30}}

	got := table(nodesText(true, pc, nas))
	if !strings.Contains(got[0], "MODELS VRAM FREE DISK") || !strings.HasSuffix(got[1], " 0 12 GiB of 24 GiB - - -") ||
		!strings.HasSuffix(got[2], " 0 - - - -") {
		t.Errorf("got %q, want the VRAM of pc, and a dash for nas", got)
	}
	for name, text := range map[string]string{"in a script": nodesText(false, pc, nas), "without a GPU": nodesText(true, nas)} {
		if got, want := table(text)[0], "NAME STATE ENGINE MODELS DISK FREE VERSION ADDRESS"; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
