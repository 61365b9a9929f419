package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// fakeNode gives every request the same response. It records the last request, except a GET that follows a change.
type fakeNode struct {
	*httptest.Server
	path, query, body string
}

func startFakeNode(t *testing.T, status int, answer string) *fakeNode {
	t.Helper()
	n := &fakeNode{}
	n.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		if r.Method != http.MethodGet || n.path == "" || strings.HasPrefix(n.path, "GET") {
			n.path, n.query, n.body = r.Method+" "+r.URL.EscapedPath(), r.URL.RawQuery, string(body)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, answer) // fails if the command has ended
	}))
	t.Cleanup(n.Close)
	return n
}

// run runs a command against the node and returns what it wrote to its two outputs.
func (n *fakeNode) run(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	var out, problems bytes.Buffer
	cmd := root()
	cmd.SetArgs(append(args, "--api", n.URL))
	cmd.SetOut(&out)
	cmd.SetErr(&problems)
	err = cmd.ExecuteContext(t.Context())
	return out.String(), problems.String(), err
}

func TestCommandsSendTheirFlags(t *testing.T) {
	var cases outputCases
	for _, tc := range []struct{ args, answer, asked, body string }{
		{"pull User/M:Tag", `{"status":"success"}`, "POST /api/v1/models/User%2FM:Tag/download", `{"stream":true}`},
		{"pull m --replicas 3 --nodes a,b --insecure", `{"status":"success"}`, "POST /api/v1/models/m/download", `{"replicas":3,"nodes":["a","b"],"stream":true,"insecure":true}`},
		{"pull m --replicas all", `{"status":"success"}`, "POST /api/v1/models/m/download", `{"replicas":"all","stream":true}`},
		{"place m --replicas 2", `{"wanted":{"replicas":2,"nodes":[]}}`, "PUT /api/v1/models/m/placement", `{"replicas":2}`},
		{"place m --replicas all", `{"name":"m","wanted":{"replicas":"all"},"left_out":[{"node":"house","why":"needs 1.1 GB, has 0.9 GB"}]}`, "PUT /api/v1/models/m/placement", `{"replicas":"all"}`},
		{"place m --also laptop", `{"wanted":{"replicas":2,"nodes":["laptop","studio"]}}`, "PUT /api/v1/models/m/placement", `{"also":["laptop"]}`},
		{"place m --nodes=", `{"wanted":{"replicas":1,"nodes":[]}}`, "PUT /api/v1/models/m/placement", `{"nodes":[]}`},
		{"place m --nodes a,b --pin=false --preload", `{"wanted":{"replicas":1,"nodes":["a","b"]}}`, "PUT /api/v1/models/m/placement", `{"nodes":["a","b"],"pin":false,"preload":true}`},
		{"place m --label gpu=yes --label zone=a=b", `{"wanted":{"replicas":1,"nodes":[]}}`, "PUT /api/v1/models/m/placement", `{"labels":{"gpu":"yes","zone":"a=b"}}`},
		{"place m --label=", `{"wanted":{"replicas":1,"nodes":[]}}`, "PUT /api/v1/models/m/placement", `{"labels":{}}`},
		{"token create --ttl 7d", `{"token":"omx1-x"}`, "POST /api/v1/tokens", `{"ttl":"168h0m0s","uses":1}`},
		{"key revoke omx_aaaa", "", "DELETE /api/v1/keys/" + cluster.KeyID(cluster.HashSecret("omx_aaaa")), ""},
		{"rm hf.co/A/B", "", "DELETE /api/v1/models/hf.co%2FA%2FB", ""},
		{"stop m", `{"done":true}`, "POST /api/generate", `{"keep_alive":0,"model":"m"}`},
	} {
		n := startFakeNode(t, 200, tc.answer)
		out, _, err := n.run(t, strings.Fields(tc.args)...)
		if err != nil || n.path != tc.asked || n.body != tc.body {
			t.Errorf("%s: got %s with %s (%v), want %s with %s", tc.args, n.path, n.body, err, tc.asked, tc.body)
		}
		cases.add(tc.args, out)
	}
	cases.want(t, "confirmations")
}

func TestOnlyTheUserGivesUpTheLastCopyOfAModel(t *testing.T) {
	for _, tc := range []struct{ args, asked, says string }{
		{"drain house", "POST /api/v1/nodes/house/drain", "only house can answer for m: --copy"},
		{"drain house --force", "POST /api/v1/nodes/house/drain?force=true", ""},
		{"remove house --copy", "DELETE /api/v1/nodes/house DELETE /api/v1/nodes/house?copy=true", ""},
		{"leave --copy", "POST /api/v1/cluster/leave POST /api/v1/cluster/leave?copy=true", ""},
		{"leave --copy --force", "", "--force"},
	} {
		var requests []string
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet { // a look at the node changes nothing
				requests = append(requests, r.Method+" "+r.URL.String())
			}
			if r.URL.RawQuery == "" {
				w.WriteHeader(http.StatusConflict)
				_, _ = io.WriteString(w, `{"error":{"code":"last_copy","message":"only house can answer for m","hint":"--copy"}}`)
				return
			}
			_, _ = io.WriteString(w, "{\"status\":\"copying m\"}\n{\"status\":\"success\"}\n")
		}))
		out, problems, err := (&fakeNode{Server: node}).run(t, strings.Fields(tc.args)...)
		if got := strings.Join(requests, " "); got != tc.asked || (err == nil) != (tc.says == "") || err != nil && !strings.Contains(err.Error(), tc.says) || (out == "") != (err != nil) ||
			strings.Contains(tc.args, "--copy") && err == nil && problems != "copying m\nsuccess\n" {
			t.Errorf("%s: asked %s, said %q and %q, %v", tc.args, got, out, problems, err)
		}
		node.Close()
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	if isTerminal(null) {
		t.Errorf("%s counts as a terminal", os.DevNull)
	}
	for answer, want := range map[string][2]bool{"c\n": {true, false}, "f\n": {false, true}, "F\n": {false, true}, "s\n": {}, "yes\n": {}, "": {}} {
		var out bytes.Buffer
		if copies, force := askAboutLastReplicas(t.Context(), strings.NewReader(answer), &out, &api.Error{Message: "only house can answer for m"}); (want != [2]bool{copies, force}) || !strings.HasPrefix(out.String(), "only house can answer for m.\n") {
			t.Errorf("%q: copy %v, force %v, asked %q", answer, copies, force, out.String())
		}
	}
}

func TestCtrlCEndsAQuestion(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	silent, keyboard := io.Pipe()
	defer keyboard.Close()
	if copies, force := askAboutLastReplicas(ctx, silent, io.Discard, &api.Error{Message: "why"}); copies || force {
		t.Errorf("copy %v, force %v", copies, force)
	}
}

func TestCommandsFindTheNodeOfThisMachine(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	t.Setenv("OLLAMAMAX_API", "")
	n := startFakeNode(t, 200, `{"nodes":[]}`)
	if err := os.Mkdir(filepath.Join(home, ".ollamamax"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, ".ollamamax", "api.url"), []byte(n.URL+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := root()
	cmd.SetArgs([]string{"nodes", "--json"})
	cmd.SetOut(io.Discard)
	if err := cmd.ExecuteContext(t.Context()); err != nil || n.path != "GET /api/v1/nodes" {
		t.Errorf("%v, asked %q", err, n.path)
	}
}

func TestWrongUsageSendsNoRequest(t *testing.T) {
	private := filepath.Join(t.TempDir(), "id_ed25519")
	if err := os.WriteFile(private, []byte("-----BEGIN OPENSSH PRIVATE KEY-----\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{
		"pull", "pull m n", "pull m --replicas 0", "pull m --replicas=", "place m", "place m --replicas some", "place m --label gpu", "place m --label =yes", "token create --ttl 7", "token create --uses 0", "key create", "key create --name a --limit 600", "key add alice nofile.pub", "key add alice " + private,
		"place m --remove=", "place m --remove a,b", "place m --remove a --replicas 2", "key create a --name b", "invite", "load", "rm", "stop", "transfers x",
	} {
		n := startFakeNode(t, 200, `{"status":"success"}`)
		if _, _, err := n.run(t, strings.Fields(args)...); !errors.As(err, new(usageError)) || n.path != "" {
			t.Errorf("%s: %v, asked %q", args, err, n.path)
		}
	}
}

func TestPullPrintsEachStepOnce(t *testing.T) {
	n := startFakeNode(t, 200, `{"status":"pulling manifest"}
{"status":"pulling aa","digest":"sha256:aa","total":4}
{"status":"pulling bb","digest":"sha256:bb","total":4,"completed":1}
{"status":"pulling aa","digest":"sha256:aa","total":4,"completed":4}
{"status":"success"}
`)
	wantOutput(t, "pull/steps", n.output(t, "pull m"))
}

func TestPullFailsWithItsStream(t *testing.T) {
	var cases outputCases
	for name, tc := range map[string]struct {
		status int
		answer string
	}{
		"refused":       {409, `{"error":{"code":"contradiction","message":"3 replicas","hint":"name more nodes"}}`},
		"fails later":   {200, "{\"status\":\"a\"}\n{\"error\":{\"code\":\"internal\",\"message\":\"disk is full\",\"hint\":\"make room\"}}\n"},
		"ends early":    {200, "{\"status\":\"a\"}\n"},
		"says nothing":  {200, ""},
		"another thing": {200, "<html>\n"},
	} {
		n := startFakeNode(t, tc.status, tc.answer)
		out, _, err := n.run(t, "pull", "m")
		if err == nil || isUsageError(err) || out != "" {
			t.Errorf("%s: got %q and %v, want only an error", name, out, err)
		}
		cases.add(name, n.withoutURL(err))
	}
	cases.want(t, "pull/errors")
}

func TestErrorsOfOllamasRoutesArePrinted(t *testing.T) {
	if _, _, err := startFakeNode(t, 404, `{"error":"model 'm' not found"}`).run(t, "stop", "m"); err == nil || err.Error() != "model 'm' not found" {
		t.Error(err)
	}
}

func TestProgressUpdatesALineAtMostTwiceASecond(t *testing.T) {
	var out bytes.Buffer
	now := time.Time{}
	p := newProgress(&out)
	if p.terminal {
		t.Fatal("a buffer counts as a terminal")
	}
	p.terminal, p.now = true, func() time.Time { return now }
	for _, step := range []struct {
		after  time.Duration
		record string
	}{
		{0, `{"status":"pulling manifest"}`},
		{0, `{"status":"pulling aa","digest":"aa","total":1000,"completed":0}`},
		{100 * time.Millisecond, `{"status":"pulling aa","digest":"aa","total":1000,"completed":100}`},
		{400 * time.Millisecond, `{"status":"pulling aa","digest":"aa","total":1000,"completed":500}`},
		{100 * time.Millisecond, `{"status":"pulling aa","digest":"aa","total":1000,"completed":1000}`},
		{0, `{"status":"pulling bb","digest":"bb","total":10,"completed":1}`},
		{100 * time.Millisecond, `{"status":"pulling aa","digest":"aa","total":1000,"completed":1000}`}, // an old step does not take the line back at once
		{0, `{"status":"success"}`},
	} {
		now = now.Add(step.after)
		if err := p.record([]byte(step.record)); err != nil {
			t.Fatal(err)
		}
	}
	p.end()
	const clear = "\x1b[K"
	want := "\rpulling manifest" + clear + "\n" +
		"\rpulling aa  0 B/1.0 kB 0%" + clear + "\rpulling aa  500 B/1.0 kB 50%" + clear + "\rpulling aa  1.0 kB/1.0 kB 100%" + clear + "\n" +
		"\rpulling bb  1 B/10 B 10%" + clear + "\n" + "\rsuccess" + clear + "\n"
	if out.String() != want || !p.success {
		t.Errorf("%q, want %q", out.String(), want)
	}
}

func TestAFileThatEndsAfterALaterOneHasBegunIsShownAsComplete(t *testing.T) {
	var out bytes.Buffer
	p := newProgress(&out)
	p.terminal = true
	p.now = func() time.Time { return time.Time{} }

	p.show(api.Progress{Status: "pulling aa", Digest: "aa", Total: 100, Completed: 88})
	p.show(api.Progress{Status: "pulling bb", Digest: "bb", Total: 10, Completed: 10})
	p.show(api.Progress{Status: "pulling aa", Digest: "aa", Total: 100, Completed: 100})

	if want := "\x1b[1A\rpulling aa  100 B/100 B 100%\x1b[K\x1b[1B"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q, want it to end with %q", out.String(), want)
	}
}

func TestModelsShowsDesiredAndExistingCopies(t *testing.T) {
	const answer = `{"models":[
{"name":"m:latest","conflict":true,"wanted":{"digest":"aaaaaaaaaaaaaaaa","replicas":2,"nodes":["alpha","beta"],"labels":{"zone":"a","gpu":"yes"},"pin":true,"preload":true,"version":1},
 "replicas":[{"node":"alpha","condition":"alive","digest":"aaaaaaaaaaaaaaaa","size":2000,"loaded":true},{"node":"beta","condition":"dead","digest":"bbbbbbbbbbbbbbbb","size":2000,"loaded":false}]},
{"name":"new:latest","conflict":false,"wanted":{"digest":"cccccccccccccccc","replicas":"all","nodes":[],"labels":{}},"replicas":[]},
{"name":"stray:latest","conflict":false,"wanted":null,"replicas":[{"node":"beta","condition":"alive","digest":"dddddddddddddddd","size":5,"loaded":false,"damaged":true}]}]}`
	n := startFakeNode(t, 200, answer)
	wantOutput(t, "models/list", n.output(t, "models"))
	if want := "GET /api/v1/models"; n.path != want {
		t.Errorf("got the request %s, want %s", n.path, want)
	}
}

func TestDesiredSetsTheNodesThatMustHaveAReplicaApart(t *testing.T) {
	var cases outputCases
	for name, desired := range map[string]api.Desired{
		"any nodes":                {Replicas: 2, Also: []string{"nas"}},
		"more nodes than replicas": {Replicas: 2, Nodes: []string{"nas", "pc", "tower"}, Also: []string{"pc"}, Pin: true},
		"a node for each replica":  {Replicas: 2, Nodes: []string{"nas", "pc"}, Also: []string{"pc"}},
	} {
		cases.add(name, desiredText(&desired))
	}
	cases.want(t, "models/desired")
}

func TestTransfersShowsProgressAndSources(t *testing.T) {
	const answer = `{"transfers":[
{"id":"t1","node":"alpha","model":"m:latest","state":"running","size":4000,"have":1000,"rate":100,"eta":"30s","upstream":true,
 "sources":[{"node":"beta","bytes":1000,"rate":100,"connected":true},{"node":"gamma","failure":"sent wrong bytes","banned":true},{"node":"delta","failure":"reset"}]},
{"id":"t2","node":"beta","model":"m:latest","state":"waiting","size":0,"have":0,"rate":0,"eta":"","sources":[]}],"missing":["eps","zeta"]}`
	n := startFakeNode(t, 200, answer)
	wantOutput(t, "transfers", n.output(t, "transfers"))
	if want := "GET /api/v1/transfers"; n.path != want {
		t.Errorf("got the request %s, want %s", n.path, want)
	}
	if out, _, err := n.run(t, "transfers", "--json"); err != nil || out != answer {
		t.Errorf("--json: %v\n%s", err, out)
	}
}
