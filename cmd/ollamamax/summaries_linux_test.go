package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// showLab runs a command against a cluster in which every node has the model m. The link from pc-0 to pc-1 is slow, and pc-2 is offline.
// The output goes to a terminal, unless an argument is "|".
func showLab(t *testing.T, size int, args ...string) string {
	t.Helper()
	var network api.Network
	model := api.Model{Name: "m:latest", Desired: &api.Desired{Replicas: cluster.Replicas(size)}}
	for i := range size {
		name := fmt.Sprint("pc-", i)
		for j := range size {
			if i != j {
				link := api.Link{From: name, To: fmt.Sprint("pc-", j), Path: "direct", RoundTrip: api.Duration(time.Millisecond)}
				network.Links = append(network.Links, link)
			}
		}
		model.Desired.Nodes = append(model.Desired.Nodes, name)
		model.Replicas = append(model.Replicas, api.Replica{Node: name, Loaded: i < 2})
	}
	network.Links[0].RoundTrip = api.Duration(80 * time.Millisecond)
	network.Links[1] = api.Link{From: "pc-0", To: "pc-2", Error: "timeout"}
	model.Replicas[2].Condition = cluster.Dead
	responses := map[string]any{"/api/v1/network": network, "/api/v1/models": api.Models{Models: []api.Model{model}}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(responses[r.URL.Path])
	}))
	defer server.Close()
	args, isPiped := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "|" }), slices.Contains(args, "|")
	args = append(args, "--api", server.URL, "--token", "key")
	var out strings.Builder
	status := 0
	if isPiped {
		status = runPiped(t.Context(), "", &out, args...)
	} else {
		screen, terminal := openTerminal(t)
		var reading sync.WaitGroup
		reading.Go(func() { _, _ = io.Copy(&out, screen) }) // it ends with an error when the terminal is closed
		status = runPiped(t.Context(), "", terminal, args...)
		_ = terminal.Close()
		reading.Wait()
	}
	if status != 0 {
		t.Fatalf("%v: status %d: %s", args, status, &out)
	}
	return out.String()
}

func TestALargeClusterFitsATerminal(t *testing.T) {
	for _, tc := range []struct {
		size  int
		args  string
		lines int
		want  string
	}{
		{30, "network", 34, "pc-0 28 direct, 1 none 80ms"},
		{30, "models", 4, "30 (2 loaded, 1 offline)"},
		{30, "network --all", 873, "pc-0 pc-1 direct 80ms"},
		{30, "models --all", 4, "pc-28 pc-29"},
		{30, "network |", 873, "pc-0 pc-1 direct 80ms"},
		{30, "models |", 2, "pc-28 pc-29"},
		{6, "network", 33, "pc-0 pc-1 direct 80ms"},
		{6, "models", 4, "pc-0* pc-1* pc-2(offline) pc-3 pc-4 pc-5"},
	} {
		text := showLab(t, tc.size, strings.Fields(tc.args)...)
		if strings.Count(text, "\n") != tc.lines || !strings.Contains(strings.Join(strings.Fields(text), " "), tc.want) {
			t.Errorf("%s with %d nodes: want %d lines with %q:\n%s", tc.args, tc.size, tc.lines, tc.want, text)
		}
		for line := range strings.Lines(text) {
			isAdvice := strings.Contains(line, "`") // it has the test binary's path
			if tc.size == 30 && !strings.Contains(tc.args, " ") && !isAdvice && len(line) > 110 {
				t.Errorf("%s prints a line of %d columns: %s", tc.args, len(line), line)
			}
		}
	}
}
