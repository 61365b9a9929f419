package doctor

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestTheDoctorFindsFaultsAndLeavesHealthyMachinesAlone(t *testing.T) {
	healthy := func(name string) *cluster.Node {
		return &cluster.Node{
			ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive, State: cluster.Active, P2PAddrs: []string{"/ip4/192.0.2.1/tcp/11436/p2p/x"},
			Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: "0.41.2", Condition: cluster.EngineReady},
			Loaded: []cluster.Loaded{{Name: "m", VRAM: 5 << 30}}, DiskFree: 100 << 30, GPUs: []string{"NVIDIA"},
		}
	}
	link := func(from, to, err string) api.Link { return api.Link{From: from, To: to, Error: err} }
	for name, tc := range map[string]struct {
		change func(*api.Status, *api.Network)
		want   string // a part of the remedy; "": nothing is wrong
	}{
		"all is well":      {func(*api.Status, *api.Network) {}, ""},
		"over a VPN":       {func(_ *api.Status, n *api.Network) { n.Links[0].VPN = "wg0" }, ""},
		"a clock is wrong": {func(_ *api.Status, n *api.Network) { n.Clocks["b"] = api.Duration(time.Hour) }, "clock"},
		"a firewall": {func(_ *api.Status, n *api.Network) {
			n.Links = []api.Link{link("a", "b", "timed out"), link("c", "b", "timed out"), link("b", "a", ""), link("b", "c", ""), link("a", "c", ""), link("c", "a", "")}
		}, "in the firewall of b"},
		"one way is closed": {func(_ *api.Status, n *api.Network) { n.Links[0] = link("a", "b", "timed out") }, "firewall between them"},
		"a machine is off": {func(s *api.Status, n *api.Network) {
			s.Nodes[1].Condition, n.Missing = cluster.Dead, []string{"b"}
			n.Links = []api.Link{link("a", "b", "timed out"), link("c", "b", "timed out"), link("a", "c", ""), link("c", "a", "")}
		}, "power"},
		"a killed OllamaMax": {func(s *api.Status, n *api.Network) {
			s.Nodes[1].Condition, s.Nodes[1].Cause, n.Missing = cluster.Dead, cluster.CauseRefused, []string{"b"}
		}, "systemctl restart ollamamax"},
		"a laptop sleeps": {func(s *api.Status, n *api.Network) {
			s.Nodes[1].Condition, s.Nodes[1].Intermittent, n.Missing = cluster.Dead, true, []string{"b"}
		}, ""},
		"a busy Ollama":              {func(s *api.Status, _ *api.Network) { s.Nodes[0].Engine.Condition = cluster.EngineSilent }, ""},
		"a built-in card":            {func(s *api.Status, _ *api.Network) { s.Nodes[0].GPUs, s.Nodes[0].Loaded[0].VRAM = []string{"AMD"}, 0 }, ""},
		"an unused card":             {func(s *api.Status, _ *api.Network) { s.Nodes[0].Loaded[0].VRAM = 0 }, "driver"},
		"a typo in the settings":     {func(s *api.Status, _ *api.Network) { s.Nodes[1].BadSettings = "c.yaml:1:1: no" }, "config check"},
		"a full disk":                {func(s *api.Status, _ *api.Network) { s.Nodes[0].ModelsDiskFree = 1 << 30 }, "Delete models"},
		"a full disk without models": {func(s *api.Status, _ *api.Network) { s.Nodes[0].DiskFree, s.Nodes[0].ModelsDiskFree = 1, 100<<30 }, "another disk"},
		"no Ollama": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Engine = &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Cause: cluster.CauseRefused}
		}, "Start it"},
		"a container without a way": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Engine.NoCopies = &cluster.Obstacle{Why: "Ollama cannot reach its node", Remedy: "add `--network host`"}
		}, "Add `--network host`"},
		"a quiet member": {func(_ *api.Status, n *api.Network) { n.Missing = []string{"c"} }, "Upgrade it"},
		"no leader":      {func(s *api.Status, _ *api.Network) { s.Quorum = false }, "copy of this node's data"},
		"no majority": {func(s *api.Status, _ *api.Network) {
			s.Quorum = false
			for _, n := range s.Nodes[1:] {
				n.Condition, n.Intermittent = cluster.Dead, true
			}
		}, "recover"},
		"lent memory":   {func(s *api.Status, _ *api.Network) { s.Nodes[0].Lends = &cluster.Lends{Total: 12e9, Version: "8.0.0"} }, ""},
		"lends nothing": {func(s *api.Status, _ *api.Network) { s.Nodes[0].Lends = &cluster.Lends{Total: 12e9} }, "Install a release of llama.cpp"},
		"lends more than it has": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Lends, s.Nodes[0].Room = &cluster.Lends{Total: 64e9, Version: "8.0.0"}, &cluster.Room{All: cluster.Memory{Total: 16e9}}
		}, "engine.lend"},
		"two versions": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Lends, s.Nodes[1].Lends = &cluster.Lends{Total: 1e9, Version: "8.0.0"}, &cluster.Lends{Total: 1e9, Version: "7.2.0"}
		}, "the same version"},
		"a split model runs": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Models = []cluster.Model{{Name: "big", Spread: "about 6 tokens a second over a and b"}}
		}, ""},
		"a split model cannot run": {func(s *api.Status, _ *api.Network) {
			s.Nodes[0].Models = []cluster.Model{{Name: "big", Spread: cluster.CannotRunNow + "2 GB are missing", CannotRun: true}}
		}, "a: big cannot run now: 2 GB are missing"},
		"a lonely member": {func(s *api.Status, n *api.Network) { s.Nodes, n.Links, n.Clocks = s.Nodes[:1], nil, nil }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := api.Status{Quorum: true, Nodes: []*cluster.Node{healthy("a"), healthy("b"), healthy("c")}}
			n := api.Network{Clocks: map[string]api.Duration{"b": 0, "c": 0}}
			for _, l := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "a"}, {"b", "c"}, {"c", "a"}, {"c", "b"}} {
				n.Links = append(n.Links, link(l[0], l[1], ""))
			}
			tc.change(&s, &n)
			var out strings.Builder
			wrong := report(&out, Diagnose(s, n, nil))
			if tc.want == "" && wrong > 0 || tc.want != "" && (wrong != 1 || !strings.Contains(out.String(), tc.want)) {
				t.Errorf("%d found:\n%s", wrong, out.String())
			}
		})
	}
}

func TestTheDoctorAgreesWithTheFaults(t *testing.T) {
	frozen := cluster.Incident{Class: cluster.EngineFrozen, Severity: cluster.Critical, Machines: []cluster.Affected{{Name: "mini"}}, What: "Ollama on mini answers nothing any more", Advice: "Restart it"}
	over, notice := frozen, frozen
	over.Ended, notice.Severity = new(time.Time), cluster.Notice
	var out strings.Builder
	want := "FIX   mini: Ollama on mini answers nothing any more.\n      Restart it.\n"
	if wrong := report(&out, Diagnose(api.Status{Quorum: true}, api.Network{}, []cluster.Incident{frozen, over, notice})); wrong != 1 || out.String() != want {
		t.Errorf("%d found:\n%s", wrong, out.String())
	}
}

func TestAChangedOriginalIsAWarningWithItsCausesAndItsCommand(t *testing.T) {
	changed := cluster.Incident{
		Class: cluster.OriginalChanged, Severity: cluster.Warning, Machines: []cluster.Affected{{Name: "pc"}},
		What: "Its files have changed", Cause: "Its owner may have edited them", Advice: "Run `ollamamax repair m` on pc",
	}
	var out strings.Builder
	wrong := report(&out, Diagnose(api.Status{Quorum: true}, api.Network{}, []cluster.Incident{changed}))
	if wrong != 0 || !strings.Contains(out.String(), changed.Cause) || !strings.Contains(out.String(), changed.Advice) {
		t.Errorf("got %d problems, want none, and the cause and the command:\n%s", wrong, out.String())
	}
}

// report prints findings as the command does, and returns the number of problems.
func report(out io.Writer, findings []Finding) (wrong int) {
	for _, f := range findings {
		fmt.Fprintln(out, f)
		if f.Problem() {
			wrong++
		}
	}
	return wrong
}

func TestTheDoctorSaysWhyNoNodeAnswers(t *testing.T) {
	silent, taken, typo := errors.New("timed out"), errors.New("the port is in use"), errors.New("line 3")
	for want, s := range map[string]Stopped{
		"is not running.\n      Start it with":                  {},
		"is not running, and cannot start: the port":            {Ports: taken},
		"`sudo ollamamax doctor` finds the cause":               {Installed: true, Forbidden: true, Settings: fs.ErrPermission},
		"its configuration file: line 3.\n      Correct c.yaml": {Installed: true, Config: "c.yaml", Settings: typo},
		"the service cannot start: the port":                    {Installed: true, Ports: taken},
		"`more` shows its log; `Restart-Service ollamamax`":     {Installed: true, OS: "windows", Log: "more"},
	} {
		s.RequestErr = silent
		if f := s.Diagnose(); !f.Problem() || !strings.Contains(f.String(), want) {
			t.Errorf("want %q:\n%s", want, f)
		}
	}
}

func TestTheStateOfAMachineIsInWords(t *testing.T) {
	now := time.Date(2025, 6, 1, 12, 0, 0, 0, time.FixedZone("", 7200))
	for want, n := range map[string]cluster.Node{
		"healthy":                 {Condition: cluster.Alive, State: cluster.Active},
		"stopping":                {Condition: cluster.Alive, State: cluster.Draining, Leaving: true},
		"draining":                {Condition: cluster.Alive, State: cluster.Draining},
		"not responding":          {Condition: cluster.Suspect, State: cluster.Active, Why: "silent"},
		"unreachable":             {Condition: cluster.Dead, State: cluster.Active},
		"unreachable since 09:49": {Condition: cluster.Dead, State: cluster.Active, LastSeen: time.Date(2025, 6, 1, 7, 49, 0, 0, time.UTC)},
		"reserved by its owner":   {Condition: cluster.Alive, State: cluster.Active, Unavailable: "on battery"},
		"not in the cluster":      {Condition: cluster.Alive, State: cluster.Active, Left: "left by itself"},
	} {
		if got := StateText(&n, now); got != want {
			t.Errorf("%+v is %q, want %q", n, got, want)
		}
	}
}

func TestAWarningWithoutARemedyHasOneLine(t *testing.T) {
	got := Finding{Where: "cluster", What: "upgrade Ollama on b", Warning: true}.String()
	if want := "WARN  cluster: upgrade Ollama on b."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
