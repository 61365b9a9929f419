package scenarios

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// laptop is a host that is no member, and runs connect.
type laptop struct {
	*memnet.Host
	t   *testing.T
	c   *clustertest.Cluster
	cfg connect.Config
	key api.Key
}

// withLaptop runs a test with three exposed nodes, and a laptop that has a user's key and the address of node a.
func withLaptop(t *testing.T, test func(*testing.T, *clustertest.Cluster, *laptop), options ...clustertest.Option) {
	t.Parallel()
	exposed := func(s *clustertest.Setup) {
		s.Config.API.Listen, s.Engine.TokenGap = ":11435", 100*time.Millisecond
		s.Engine.Models = []enginetest.Model{{Name: "m", Tools: true}, {Name: "thinks", Thinking: true}}
	}
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(3, append([]clustertest.Option{exposed}, options...)...)[0]
		l := &laptop{Host: c.Net.AddHost("laptop"), t: t, c: c}
		if err := a.API().Call(t.Context(), "POST", "/api/v1/keys", api.KeyRequest{User: "guest"}, &l.key); err != nil {
			t.Fatal(err)
		}
		l.cfg = connect.Config{URL: a.URLFromOutside(), Key: l.key.Key, DataDir: t.TempDir(), Network: l.Host}
		l.cfg.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
		test(t, c, l)
	})
}

func (l *laptop) connect() (stop func()) {
	l.t.Helper()
	ctx, cancel := context.WithCancel(l.t.Context())
	conn, err := connect.Open(ctx, l.cfg)
	if err != nil {
		l.t.Fatal(err)
	}
	listener, err := l.Listen("tcp", "127.0.0.1:11434")
	if err != nil {
		l.t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = conn.Serve(ctx, listener) })
	return func() {
		cancel()
		serving.Wait()
		conn.Close()
	}
}

func (l *laptop) ask(path, body string, header ...string) (got clustertest.Response) {
	r, _ := http.NewRequest("POST", "http://127.0.0.1:11434"+path, strings.NewReader(body))
	if body == "" {
		r.Method = "GET"
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	r.Host = r.Header.Get("Host")
	began := time.Now()
	resp, err := l.c.HTTPFrom(l.Host).Do(r)
	if err != nil {
		return clustertest.Response{Err: err}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return clustertest.Response{
		Status: resp.StatusCode, Header: resp.Header, Trailer: resp.Trailer, Body: string(text), Took: time.Since(began), Err: err,
	}
}

func (l *laptop) want(status int, part, path, body string, header ...string) clustertest.Response {
	l.t.Helper()
	got := l.ask(path, body, header...)
	if got.Status != status || !strings.Contains(got.Body, part) {
		l.t.Errorf("%s with %q: %v, want %d and %q", path, header, got, status, part)
	}
	return got
}

// streamed returns the thinking and the text of a stream, which must end once and without an error.
func (l *laptop) streamed(path, body string) (text string) {
	got := l.ask(path, body, "User-Agent", "ollama/1", "Originator", "codex")
	form, _ := dialect.FormOf(path)
	tracker, ends := dialect.NewTracker(form, false), 0
	for rest := []byte(got.Body); form.Split(rest) > 0; rest = rest[form.Split(rest):] {
		e := tracker.Follow(rest[:form.Split(rest)])
		text += string(e.Thinking) + string(e.Text)
		if e.Done || e.Failed || e.Garbage {
			ends++
		}
	}
	if ends != 1 || text == "" || !tracker.Finished() {
		l.t.Errorf("%s: %d ends: %v\n%s", path, ends, got, got.Body[max(len(got.Body)-500, 0):])
	}
	return text
}

const laptopChat = `{"model":"m","stream":true,"max_tokens":500,"messages":[{"role":"user","content":"hello"}]}`

// streamAll returns the texts of one stream on each route, which run at once.
func (l *laptop) streamAll() string {
	routes := [][2]string{
		{"/api/generate", `{"model":"m","prompt":"hello"}`},
		{"/api/chat", laptopChat},
		{"/v1/chat/completions", `{"model":"m","stream":true,"messages":[{"role":"user","content":"hello"}],"tools":[{"type":"function","function":{"name":"f"}}]}`},
		{"/v1/messages", strings.Replace(laptopChat, "500", "64", 1)},
		{"/v1/responses", `{"model":"m","stream":true,"input":"hello"}`},
	}
	texts := make([]string, len(routes))
	var all sync.WaitGroup
	for i, r := range routes {
		all.Go(func() { texts[i] = l.streamed(r[0], r[1]) })
	}
	all.Wait()
	return strings.Join(texts, "\n")
}

func enginesRequests(c *clustertest.Cluster) (sum int64) {
	for _, n := range c.Nodes() {
		sum += n.Engine.Stats().Requests
	}
	return sum
}

func TestConnectResumesStreamsThroughAnotherNode(t *testing.T) {
	for name, tc := range map[string]struct {
		fault             func(*clustertest.Node)
		firstToken, after time.Duration
		kind              enginetest.Kind
	}{
		"kill":                   {fault: (*clustertest.Node).Kill, after: 2 * time.Second},
		"power off":              {fault: (*clustertest.Node).PowerOff, after: 2 * time.Second},
		"stop":                   {fault: (*clustertest.Node).Stop, after: 2 * time.Second},
		"stop in a long prefill": {fault: (*clustertest.Node).Stop, firstToken: 100 * time.Second, after: 2 * time.Second},
		"kill after keep-alives": {fault: (*clustertest.Node).Kill, firstToken: 100 * time.Second, after: 70 * time.Second},
		"kill with llama-server": {fault: (*clustertest.Node).Kill, after: 2 * time.Second, kind: enginetest.KindLlamaServer},
	} {
		t.Run(name, func(t *testing.T) {
			withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
				defer l.connect()()
				want := l.streamAll()
				var fault sync.WaitGroup
				defer fault.Wait()
				fault.Go(func() {
					time.Sleep(tc.after)
					tc.fault(c.Node("a"))
				})
				if got := l.streamAll(); got != want {
					t.Errorf("got\n%s\nwant\n%s", got, want)
				}
				l.want(200, "m", "/api/tags", "")
			}, func(s *clustertest.Setup) {
				s.Engine.FirstToken = tc.firstToken
				if tc.kind != "" {
					s.Engine.Kind, s.Config.Engine.Kind, s.Engine.Models = tc.kind, "llama-server", s.Engine.Models[:1]
				}
			})
		})
	}
}

func TestTwoEntryNodesAddTheSameSeedForConnect(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		body := `{"model":"thinks","messages":[{"role":"user","content":"hello"}],"options":{"temperature":1}}`
		first := l.streamed("/api/chat", body)
		time.AfterFunc(450*time.Millisecond, c.Node("a").Kill)
		second := l.streamed("/api/chat", body)
		if second == first || len(strings.Fields(second)) != len(strings.Fields(first)) {
			t.Errorf("want another text of the same length:\n%s\n%s", first, second)
		}
	}, func(s *clustertest.Setup) { s.Engine.Sampling = true })
}

func TestConnectLeavesASlowNodeAloneEvenIfItsOwnNetworkIsAway(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		time.AfterFunc(time.Minute, l.Isolate)
		time.AfterFunc(100*time.Second, l.Rejoin)
		l.streamed("/api/chat", laptopChat)
		if n := enginesRequests(c); n != 1 {
			t.Errorf("the engines got %d requests", n)
		}
	}, func(s *clustertest.Setup) { s.Engine.FirstToken = 5 * time.Minute })
}

func TestConnectPassesErrorsAndHeadersAndRepeatsNothing(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		a, key := c.Node("a"), "Bearer "+l.key.Key
		if got := l.want(200, "done", "/api/chat", laptopChat, "Authorization", "Bearer ollama"); c.Node(got.Header.Get("X-Ollamamax-Node")) == nil {
			t.Errorf("headers: %v", got.Header)
		}
		for _, r := range [][2]string{
			{"/api/show", `{"model":"m"}`},
			{"/api/pull", `{"model":"x"}`},
			{"/api/chat", `{"model":`},
			{"/api/chat", `{"model":"x"}`},
			{"/v1/embeddings", `{"model":"m","input":"x"}`},
			{"/api/new", `{}`},
		} {
			direct := a.Ask("POST", r[0], r[1], "Authorization", key)
			l.want(direct.Status, direct.Body, r[0], r[1])
		}
		l.want(503, "X-Require-Label", "/api/chat", laptopChat, "X-Require-Label", "zone=moon")
		for _, after := range []int{3, 0} {
			for _, n := range c.Nodes() {
				n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500, After: after})
			}
			got := l.ask("/api/chat", laptopChat)
			if strings.Count(got.Body, `"error"`) != 1 {
				t.Errorf("%v", got)
			}
		}
		if n := c.Node("b").Metric("ollamamax_requests_total") + c.Node("c").Metric("ollamamax_requests_total"); n != 0 {
			t.Errorf("other entry nodes got %v requests", n)
		}
	})
}

func TestConnectRefusesForeignPagesAndTheManagementAPI(t *testing.T) {
	withLaptop(t, func(t *testing.T, _ *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		l.want(200, "models", "/api/tags", "", "Origin", "http://localhost:3000")
		l.want(403, "OLLAMA_ORIGINS", "/api/tags", "", "Origin", "https://example.org")
		l.want(403, "", "/api/tags", "", "Origin", "https://example.org", api.PageSecretHeader, "x")
		l.want(403, "localhost", "/api/tags", "", "Host", "example.org")
		l.want(403, "localhost", "/api/tags", "", "Host", "example.org", "Authorization", "Bearer x")
		for _, path := range []string{"/api/v1/me", "//api/v1/me", "/api/%761/me", "/metrics", "/api/x/%2e%2e/v1/me", "/v1/models/%2e%2e/%2e%2e/api/v1/me"} {
			if got := l.ask(path, ""); got.Status < 400 {
				t.Errorf("%s: %v", path, got)
			}
		}
	})
}

func TestConnectRemembersNodesAndGivesAStrangerNoKey(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		l.connect()()
		for _, n := range c.Nodes() {
			n.Stop()
		}
		c.Serve(c.Node("a").Host, ":11435", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "" {
				t.Error("a stranger got the key")
			}
			fmt.Fprint(w, `{"node_id":"other"}`)
		}))
		l.cfg.URL, l.cfg.Key = "", ""
		defer l.connect()()
		if got := l.want(503, "check that one is running", "/api/chat", laptopChat); got.Took > time.Second {
			t.Errorf("the error took %v", got.Took)
		}
		c.Node("c").Start()
		l.want(200, "models", "/api/tags", "")
	})
}
