package main

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func TestTheJoinCommandsHaveTheTokenOnceAndExposeANodeLikeTheEntryNode(t *testing.T) {
	var cases outputCases
	for _, tc := range []struct {
		name     string
		entry    *cluster.Node
		exposing int // the number of commands with --listen
	}{
		{"for a node on the internet", nil, 0},
		{"on an exposed node", &cluster.Node{APIAddr: "192.0.2.1:11435"}, 3},
		{"on a node that is not exposed", &cluster.Node{APIAddr: "127.0.0.1:11435"}, 0},
	} {
		token := api.Token{Token: "omx1-long", ExpiresAt: time.Date(2026, 5, 15, 22, 0, 0, 0, time.Local)}
		token.Command, token.WindowsCommand = api.JoinCommands(token.Token, tc.entry)
		var out strings.Builder
		printJoinCommands(&out, token, tc.entry)

		cases.add(tc.name, &out)
		if strings.Count(out.String(), token.Token) != 1 || strings.Count(out.String(), " --listen :11435\n") != tc.exposing {
			t.Errorf("%s: want the token once, and %d commands with --listen, in\n%s", tc.name, tc.exposing, &out)
		}
	}
	cases.want(t, "token-create")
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
	var cases outputCases
	cases.add("a new member", setup.MembershipText(status, true))
	cases.add("an old member", setup.MembershipText(status, false))
	cases.want(t, "install/joined")
}

func TestServeGreetsATerminalWithoutIDs(t *testing.T) {
	var out strings.Builder
	log := slog.New(terminalLog{out: &out, level: slog.LevelInfo, adviser: newAdviser(root())}).With("node", "pc")
	log.Debug("HIDDEN")
	log.Info("founded a cluster", "cluster", "HIDDEN")
	log.Info("serving", "api", "http://127.0.0.1:11435", "data_dir", "/data", "id", "HIDDEN", "version", "1.0")
	log.Warn("refused\x1b[2J", "peer", "12D3", "why", "a\nb")
	log.Info("a node is back", "peer", "tower", "through", "12D3KooWHIDDEN")

	wantOutput(t, "serve", maskClock(strings.ReplaceAll(out.String(), programName(false), "ollamamax")))
	if strings.Contains(out.String(), "HIDDEN") {
		t.Errorf("want neither ids nor debug records in\n%s", &out)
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
