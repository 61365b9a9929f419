package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// realSlots is how many requests the real engines of these tests serve at once.
const realSlots = 12

// exact makes a real engine round in the same way whether it reads or writes a text, and whatever else it writes at the same time. With
// flash attention, or with one cache for all slots, rounding would decide some tokens of a long response, so even undisturbed responses
// would differ. One thread is enough: the threads of several engines on one machine mostly wait for each other.
var exact = []string{
	"OLLAMA_FLASH_ATTENTION=0", "LLAMA_ARG_FLASH_ATTN=off", "LLAMA_ARG_THREADS=1",
	"OLLAMA_CONTEXT_LENGTH=1024", fmt.Sprintf("OLLAMA_NUM_PARALLEL=%d", realSlots), fmt.Sprintf("LLAMA_ARG_N_PARALLEL=%d", realSlots),
}

// realTeller is a node that supervises a real Ollama with several slots.
func realTeller(t *testing.T, name string) *member {
	t.Helper()
	m := realMember(t, name)
	m.args = append(m.args, "--config", configured(t, fmt.Sprintf("engine: {slots: %d}\n", realSlots)+unfrozen))
	m.env = exact
	return m
}

// realCluster is three nodes with a real Ollama each. All have the model noise loaded, and share requests evenly.
func realCluster(t *testing.T) testCluster {
	t.Helper()
	return replicateNoise(t, realTeller(t, "a"), realTeller(t, "b"), realTeller(t, "c"))
}

// replicateNoise forms a cluster in which each member has the model noise loaded.
func replicateNoise(t *testing.T, c ...*member) testCluster {
	t.Helper()
	for _, m := range c { // each keeps the model
		m.args = append(m.args, "--config", configured(t, fmt.Sprintf("engine: {slots: %d}\nmodels: {replicas: 3}\nschedule: {policy: weighted}\n", realSlots)+unfrozen))
	}
	form(t, c...)
	create(t, c[len(c)-1].url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	if text, code := run(t, "pull", "noise", "--replicas", "all", "--api", c[0].url); code != 0 { // made by each, it would be two models
		t.Fatalf("pull: %d %s", code, text)
	}
	loadEverywhere(t, c[0], "noise", c...)
	return c
}

func TestSmokeStreamsSurviveTheDeathOfOneOfTwoNodes(t *testing.T) {
	testenv.Tier(t, "short")
	t.Parallel()
	c := replicateNoise(t, realTeller(t, "a"), realTeller(t, "b"))
	prompts := clienttest.Mixed(len(clienttest.Routes), "noise", 200)
	want := undisturbed(t, c[0].url, prompts)

	var all tally
	r := killing(t, c[0], prompts, 20, c[1])
	all.add(r, want, 0)
	all.report(t, "one of two nodes killed")
	if _, n := resumes(t, c[0]); n == 0 {
		t.Errorf("got no resumed stream, want those of the killed node b; they began on %v", r.first)
	}
}

func TestStreamsOfARealEngineSurviveTheDeathOfTheirNode(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	losingRealNodes(t, 1)
}

func TestFiguresOfRealStreamsWhoseNodesDie(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	losingRealNodes(t, 4)
}

// losingRealNodes kills a node and its real engine in the middle of responses, once in each round.
func losingRealNodes(t *testing.T, rounds int) {
	t.Helper()
	c := realCluster(t)
	prompts := clienttest.Mixed(18, "noise", 200) // so that two engines have slots for all
	want := undisturbed(t, c[0].url, prompts)
	var all tally
	for i := range rounds {
		victim := c[1+i%2]
		r := killing(t, c[0], prompts, 20, victim)
		if i+1 < rounds {
			back(t, c, victim) // while the responses go on
			loadEverywhere(t, c[0], "noise", victim)
		}
		all.add(r, want, 0)
	}
	all.report(t, fmt.Sprintf("one of three nodes with real engines killed, %d rounds", rounds))
	by, n := resumes(t, c[0])
	t.Logf("resumes: %v", by)
	if n < rounds {
		t.Errorf("in %d rounds only %d streams went on", rounds, n)
	}
}

func TestStreamsOfARealEngineAreResumedWhenItsRunnerDies(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, realTeller(t, "a"))
	create(t, c[0].url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	loadEverywhere(t, c[0], "noise", c[0])
	prompts := clienttest.Mixed(len(clienttest.Routes), "noise", 200)
	want := undisturbed(t, c[0].url, prompts)
	r := &interrupted{prompts: prompts, wait: askAll(t.Context(), c[0].url, prompts), failed: []string{"a"}}
	r.first = begun(t, c[0], prompts, 20)
	r.at = time.Now()
	engine := enginePID(t, c[0].dataDir)
	for _, pid := range group(t, engine) {
		if pid != engine {
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
	}
	var all tally
	all.add(r, want, 0)
	all.report(t, "a real Ollama's runner killed")
	by, n := resumes(t, c[0])
	t.Logf("resumes: %v", by)
	if n < r.mustBeResumed() || by[`broke="error",method="raw"`] == 0 || by[`broke="error",method="prefill"`] == 0 {
		t.Errorf("of %d streams of all dialects %d went on", r.mustBeResumed(), n)
	}
}

// alteringProxy is a proxy before an Ollama that changes one byte in some of the prompts that it continues.
type alteringProxy struct {
	*httptest.Server
	raw, altered  atomic.Int64
	before, after string
}

func newAlteringProxy(t *testing.T, engine, before, after string) *alteringProxy {
	t.Helper()
	target, err := url.Parse(engine)
	if err != nil {
		t.Fatal(err)
	}
	p := &alteringProxy{before: before, after: after}
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.FlushInterval = -1
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the node has left
		}
		// A response that returns a context is continued through an empty template, and not in raw mode.
		isRendered := gjson.GetBytes(body, "raw").Bool() || gjson.GetBytes(body, "template").Str != ""
		isPrefilled := strings.HasPrefix(r.URL.Path, "/v1/") && bytes.Contains(body, []byte(`"role":"assistant"`))
		if r.URL.Path == "/api/generate" && isRendered || isPrefilled {
			alters := bytes.Contains(body, []byte(p.before))
			body = bytes.Replace(body, []byte(p.before), []byte(p.after), 1)
			if gjson.GetBytes(body, "stream").Bool() { // the other requests only count tokens
				p.raw.Add(1)
				if alters {
					p.altered.Add(1)
				}
			}
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(p.Close)
	return p
}

func TestAnAlteredPromptOnTheResumingNodeIsDetected(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	proxy := newAlteringProxy(t, startOllamaWith(t, exact, "noise"), "sing me", "sinh me")
	entry, first := fakeMember(t, "a"), realTeller(t, "b")
	entry.args = append(entry.args, "--config", configured(t, "schedule: {policy: weighted, weights: {c: 0}}\n"+unfrozen))
	first.args = append(first.args, "--config", configured(t, "engine: {slots: 16}\n")) // all responses begin there
	second := &member{name: "c", dataDir: filepath.Join(t.TempDir(), "c"), args: []string{"--engine-url", proxy.URL}}
	form(t, entry, first, second)
	create(t, first.url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	loadEverywhere(t, entry, "noise", first)
	var prompts []prompt
	for i, path := range clienttest.Routes {
		for _, verb := range []string{"tell", "sing"} { // the one goes on as it is, the other is altered
			prompts = append(prompts, clienttest.NewPrompt(fmt.Sprint(verb, i), path, "noise", fmt.Sprintf("%s me tale %d", verb, i), 200, true))
		}
	}
	want := undisturbed(t, entry.url, prompts)
	r := killing(t, entry, prompts, 20, first)
	equal := map[bool]int{}
	for i, got := range r.wait() {
		if why := got.Incomplete(); why != "" {
			t.Errorf("%s: %s", prompts[i].Path, why)
		}
		if got.Text == want[i].Text {
			equal[strings.HasPrefix(prompts[i].ID, "sing")]++
		}
	}
	raw, altered, n := int(proxy.raw.Load()), int(proxy.altered.Load()), len(clienttest.Routes)
	t.Logf("%d of %d streams went on elsewhere; behind their prompt %d, of which %d are equal; behind an altered one %d, of which %d are equal",
		r.mustBeResumed(), 2*n, raw-altered, equal[false], altered, equal[true])
	if r.mustBeResumed() != 2*n || raw != 2*n || altered != n {
		t.Errorf("want all to go on, half of them behind an altered prompt")
	}
	if equal[false] != n || equal[true] != 0 {
		t.Errorf("want all of the former to be equal, and none of the latter")
	}
}

func TestStreamsOfARealLlamaServerAreResumedElsewhere(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	file, err := filepath.Abs(filepath.Join(engineDir(t), "noise.gguf"))
	if err != nil {
		t.Fatal(err)
	}
	c := testCluster{evenEntryNode(t)}
	for _, name := range []string{"b", "c"} {
		m := &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine", "llama-server", "--engine-command", llamaServer(t)}, env: exact}
		models := filepath.Join(m.dataDir, "models")
		if err := os.MkdirAll(models, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(file, filepath.Join(models, "noise.gguf")); err != nil {
			t.Fatal(err)
		}
		c = append(c, m)
	}
	form(t, c...)
	var prompts []prompt
	for i := range realSlots { // as many as one engine serves at once
		path := []string{"/v1/chat/completions", "/v1/completions"}[i%2]
		prompts = append(prompts, clienttest.NewPrompt(fmt.Sprint("stream-", i), path, "noise", fmt.Sprintf("tell me tale %d", i), 200, true))
	}
	want := undisturbed(t, c[0].url, prompts)
	var all tally
	r := killing(t, c[0], prompts, 20, c[1])
	all.add(r, want, 0)
	all.report(t, "one of two llama-servers killed")
	by, n := resumes(t, c[0])
	if by[`broke="reset",method="prefill"`] != r.mustBeResumed() || n != r.mustBeResumed() || n == 0 {
		t.Errorf("how streams went on is counted as %v", by)
	}
}
