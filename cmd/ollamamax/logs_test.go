package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/logfile"
)

func runLogs(ctx context.Context, at *clustertest.Node, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := logsCommand()
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(append(args, "--api", at.URL(), "--token", at.Secret()))
	err := cmd.ExecuteContext(context.WithValue(ctx, networkKey{}, at.Host))
	return out.String(), err
}

// writeLogFile writes a record for each message, between a damaged line and a half-written one.
func writeLogFile(t *testing.T, n *clustertest.Node, file string, messages ...string) {
	t.Helper()
	text := "\x00damaged\n"
	for _, message := range messages {
		quoted, _ := json.Marshal(message)
		text += fmt.Sprintf(`{"time":"2000-01-01T00:00:00Z","level":"WARN","msg":%s,"why":"a b"}`+"\n", quoted)
	}
	dir := filepath.Join(n.Config.Node.DataDir, logfile.Folder)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, file), []byte(text+`{"time":"2000-01-01T00:00:00Z","le`), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestLogsShowsAnyNodesLogAsText(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		a, b := nodes[0], nodes[1]
		writeLogFile(t, a, "log.jsonl", "own")
		writeLogFile(t, b, "log.jsonl", "older", "\x1b[2J\nforged")
		if out, err := runLogs(t.Context(), a); err != nil || !strings.HasSuffix(out, "WARN  own  why=\"a b\"\n") {
			t.Errorf("own log: %q, %v", out, err)
		}
		out, err := runLogs(t.Context(), a, b.Name, "-n", "1")
		if err != nil || strings.Contains(out, "older") || strings.Contains(out, "\x1b") || !strings.Contains(out, "\n\tforged") {
			t.Errorf("other log: %q, %v", out, err)
		}
		b.Stop()
		if _, err := runLogs(t.Context(), a, b.Name); !isAPIError(err) || logRefused(err) || !strings.Contains(err.Error(), b.Name) {
			t.Errorf("got %v, want a temporary error that names the stopped node", err)
		}
		for args, want := range map[string]string{"-n 0": "--lines", "x y": "NODE"} {
			if _, err := runLogs(t.Context(), a, strings.Fields(args)...); !isUsageError(err) || !strings.Contains(err.Error(), want) {
				t.Errorf("logs %s: got %v, want a usage error that names %s", args, err, want)
			}
		}
	})
}

func TestLogsFollowsThroughARestartAndARotation(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		a, b := nodes[0], nodes[1]
		writeLogFile(t, b, "log.jsonl", "first")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		printed := make(chan string)
		go func() {
			out, err := runLogs(ctx, a, b.Name, "-f")
			if err != nil {
				t.Errorf("got %v, want no error", err)
			}
			printed <- out
		}()
		<-time.After(3 * time.Second)
		b.Stop()
		<-time.After(10 * time.Second)
		writeLogFile(t, b, "log.1.jsonl", "first", "second")
		writeLogFile(t, b, "log.jsonl", "third")
		b.Start()
		wantOutput(t, "logs-follow", maskClock(<-printed))
	})
}

func TestTheFaultHistoryIsTheSameOnEveryNode(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		faults := func(n *clustertest.Node) []cluster.Incident {
			var list api.Faults
			if err := n.API().Get(t.Context(), "/api/v1/faults", &list); err != nil {
				t.Fatal(err)
			}
			return list.Faults
		}
		check := func(when string) {
			c.AwaitSettled()
			<-time.After(30 * time.Second)
			want := faults(nodes[0])
			for _, n := range nodes {
				if got := faults(n); len(got) != 1 || !reflect.DeepEqual(got, want) {
					t.Errorf("%s, %s has %+v, want one fault, as in %+v", when, n.Name, got, want)
				}
			}
		}
		nodes[2].Kill()
		<-time.After(time.Minute)
		nodes[2].Start()
		check("after the outage")
		for _, n := range nodes {
			n.Restart()
			c.AwaitSettled()
		}
		check("after restarts")
	})
}
