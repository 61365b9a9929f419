package main

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// completions returns what the program tells a shell about a line.
func completions(t *testing.T, host *memnet.Host, line string) string {
	t.Helper()
	var out strings.Builder
	cmd := root()
	cmd.SetArgs(append([]string{cobra.ShellCompNoDescRequestCmd}, strings.Split(line, " ")...))
	cmd.SetOut(&out)
	cmd.SetErr(io.Discard)
	if err := cmd.ExecuteContext(context.WithValue(t.Context(), networkKey{}, host)); err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(out.String()), " ")
}

func TestCompletionOffersWhatTheNodeLists(t *testing.T) {
	const nothing, files = ":4", ":0"
	t.Setenv("OLLAMAMAX_API", "http://127.0.0.1:4711")
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		host := c.Net.AddHost("node.test")
		c.Serve(host, "127.0.0.1:4711", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/api/v1/tokens" {
				<-r.Context().Done() // a node that hangs
			}
			_, _ = io.WriteString(w, `{"nodes":[{"name":"mini"},{"name":"tower"}],"users":[{"name":"alice"}],"keys":[{"id":"k1","user":"alice"},{"id":"k2","user":"alice"}],
			"models":[{"name":"a/m:1b"},{"name":"$(reboot)"},{"name":"two\nlines"},{"name":"\u001b[2J"},{"name":"--force"}],
			"engines":[{"name":"main"},{"name":"vllm"}],"plans":[{"id":"p1"}]}`)
		}))
		for line, want := range map[string]string{
			"drain ": "mini tower :4", "leader t": "tower :4", "drain mini ": nothing, "status ": nothing,
			"rm ": "a/m:1b :4", "place m --nodes mini,": "mini,tower :4", "invite a --models ": "a/m:1b :4",
			"invite a --role ": "viewer user operator administrator :4", "install --engine l": "llama-server :4",
			"user remove ": "alice :4", "key revoke ": "alice k1 k2 :4", "engine remove ": "vllm :4", "plans approve ": "p1 :4",
			"place m --remove t": "tower :4", "config check ": files, "restore ": files, "key add alice ": files, "serve --config ": files,
			"token revoke ": nothing, "drain --api 127.0.0.1:0 ": nothing, "drain --api %% ": nothing,
		} {
			if got := completions(t, host, line); got != want {
				t.Errorf("%q: %q, want %q", line, got, want)
			}
		}
	})
}

func TestEachCommandIsInAGroupAndInTheManPage(t *testing.T) {
	page := manPage(root())
	for _, cmd := range root().Commands() {
		if cmd.Hidden {
			continue
		}
		if cmd.GroupID == "" || !strings.Contains(page, roff("ollamamax "+cmd.Use)) {
			t.Errorf("%s: add it with addGroup", cmd.Name())
		}
	}
}
