package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func TestTheJoinTokenIsPrintedOnce(t *testing.T) {
	token := api.Token{Token: "omx1-long"}
	token.Command, token.WindowsCommand = api.JoinCommands(token.Token, nil)
	var out strings.Builder
	printJoinCommands(&out, token, nil)
	for _, want := range []string{
		"\n" + token.Command + "\n", "double-click ollamamax.exe, and paste the same line",
		"serve --join TOKEN", `echo TOKEN | .\ollamamax.exe`,
	} {
		if !strings.Contains(out.String(), want) || strings.Count(out.String(), token.Token) != 1 {
			t.Errorf("want %q, and the token once, in\n%s", want, &out)
		}
	}
}

func TestEveryJoinCommandOfAnExposedNodeExposesTheNewOneAndSaysSo(t *testing.T) {
	for addr, want := range map[string]int{"192.0.2.1:11435": 3, "127.0.0.1:11435": 0} {
		asked, token := &cluster.Node{APIAddr: addr}, api.Token{Token: "omx1-long"}
		token.Command, token.WindowsCommand = api.JoinCommands(token.Token, asked)
		var out strings.Builder
		printJoinCommands(&out, token, asked)
		saysSo := strings.Contains(out.String(), "exposes the new node")
		if strings.Count(out.String(), " --listen :11435\n") != want || saysSo != (want > 0) {
			t.Errorf("at %s:\n%s", addr, &out)
		}
	}
}

func TestServeGivesTheLineForTheOllamaCommandIfItNeedsAKey(t *testing.T) {
	for _, keys := range []bool{true, false} {
		var out strings.Builder
		log := slog.New(terminalLog{out: &out, level: slog.LevelInfo, needsKeys: keys, adviser: newAdviser(root())})
		log.Info("serving", "api", "http://127.0.0.1:11435", "data_dir", "/data")
		if strings.Contains(out.String(), `"http://127.0.0.1:11435/key/$(`) != keys {
			t.Errorf("keys: %v\n%s", keys, &out)
		}
	}
}

func TestInstallSaysThatTheNodeHasJoined(t *testing.T) {
	status := api.Status{Self: "2", Nodes: []*cluster.Node{{ID: "1", Name: "pc"}, {ID: "2", Name: "pc-2"}}}
	for joined, want := range map[bool]string{true: "has joined the cluster as pc-2.", false: "already a member of the cluster as pc-2."} {
		if got := setup.MembershipText(status, joined); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestServeGreetsATerminalWithoutIDs(t *testing.T) {
	var out strings.Builder
	log := slog.New(terminalLog{out: &out, level: slog.LevelInfo, adviser: newAdviser(root())}).With("node", "pc")
	log.Debug("HIDDEN")
	log.Info("founded a cluster", "cluster", "HIDDEN")
	log.Info("serving", "api", "http://127.0.0.1:11435", "data_dir", "/data", "id", "HIDDEN", "version", "1.0")
	log.Warn("refused\x1b[2J", "peer", "12D3", "why", "a\nb")
	log.Info("a node is back", "peer", "tower", "through", "12D3KooWHIDDEN")
	for _, want := range []string{
		" a node is back  peer=tower\n",
		" founded a cluster\n", "OllamaMax 1.0 is running as node pc.", "API      http://127.0.0.1:11435\n",
		` warning: refused\x1b[2J  peer=12D3  why=a b` + "\n",
	} {
		if !strings.Contains(out.String(), want) || strings.Contains(out.String(), "HIDDEN") {
			t.Errorf("want %q in\n%s", want, &out)
		}
	}
}

func TestStatusAndDoctorSayWhatAStartingNodeWaitsFor(t *testing.T) {
	n := startFakeNode(t, 503, `{"error":{"code":"starting","message":"this node is still starting","hint":"it waits for tower"}}`)
	for _, command := range []string{"status", "doctor", "faults", "top"} {
		if out, _, err := n.run(t, command); out != "" || err == nil || err.Error() != "this node is still starting: it waits for tower" {
			t.Errorf("%s: %q, %v", command, out, err)
		}
	}
}
