package e2e

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/split/lend"
)

// splitCluster is machines on which the model "big" fits nowhere whole, and what that model says when it is whole.
type splitCluster struct {
	testCluster
	file, whole string
}

const splitPrompt = `{"model":"big","prompt":"The sea","options":{"num_predict":120,"temperature":0,"seed":1}}`

// bigModel are the flags of a model whose 8 layers need 19 MB each. A machine needs 79 MB besides.
var bigModel = []string{"-model", "noise", "-layers", "8", "-width", "512"}

// The memory for some layers of bigModel.
const (
	oneLayer    cluster.Size = 100e6
	threeLayers cluster.Size = 140e6
	fiveLayers  cluster.Size = 180e6
	sevenLayers cluster.Size = 220e6
	nineLayers  cluster.Size = 260e6
)

// smallBatches keeps rounding from deciding a response that is resumed near its end. A split model always has flash attention, which
// rounds in another way if it prefills 64 tokens or more at once.
var smallBatches = map[string]any{"num_batch": 32}

// newSplitCluster gives the first machine bigModel. Each machine has room for three layers, and lends room for seven.
func newSplitCluster(t *testing.T, machines int) *splitCluster {
	t.Helper()
	return splitClusterOf(t, bigModel, smallBatches, machines, smallMachine(threeLayers, sevenLayers, quietModels))
}

// splitClusterOf is newSplitCluster with another model and other settings.
func splitClusterOf(t *testing.T, model []string, parameters map[string]any, machines int, settings string) *splitCluster {
	t.Helper()
	return splitClusterWith(t, "", model, parameters, machines, settings)
}

// splitClusterWith is splitClusterOf with another program. "" stands for today's.
func splitClusterWith(t *testing.T, program string, model []string, parameters map[string]any, machines int, settings string) *splitCluster {
	t.Helper()
	needsLending(t)
	file := testModel(t, model...)
	c := &splitCluster{file: file}
	for i := range machines {
		m := realMember(t, string(rune('a'+i)))
		m.executable = program
		m.args = append(m.args, "--config", configured(t, settings))
		c.testCluster = append(c.testCluster, m)
	}
	form(t, c.testCluster...)
	head := c.testCluster[0]
	createWith(t, head.engineURL(), "big", file, parameters)
	c.readWhole(t, head)
	for _, m := range c.testCluster {
		eventually(t, "all know the model and the lenders", func() bool {
			n := nodeOf(t, m, head.name)
			lends := nodeOf(t, head, m.name).Lends
			return len(n.Models) == 1 && n.Models[0].Footprint != nil && len(n.Loaded) == 0 && lends != nil && lends.Free > 0
		})
	}
	return c
}

// engineURL returns the address of the first Ollama that the member has started.
func (m *member) engineURL() string {
	return "http://" + engineStarted.FindStringSubmatch(m.output.String())[1]
}

// readWhole asks a member's Ollama directly, which knows nothing of engine.memory.
func (c *splitCluster) readWhole(t *testing.T, m *member) {
	t.Helper()
	_, text := ask(t, "POST", m.engineURL()+"/api/generate", strings.Replace(splitPrompt, "{", `{"stream":false,"keep_alive":0,`, 1))
	if c.whole = gjson.Get(text, "response").Str; c.whole == "" {
		t.Fatal(text)
	}
}

// split spreads the model by hand, also on a machine that other tests make slow.
func (c *splitCluster) split(t *testing.T) {
	t.Helper()
	out, code := run(t, "place", "big", "--split", "--force", "--api", c.testCluster[1].url)
	if code != 0 || !strings.Contains(out, "tokens/s across a and ") {
		t.Fatalf("place: %d %s", code, out)
	}
}

// smallMachine is the configuration of a machine that has little memory for its own models, and lends some.
func smallMachine(memory, lends cluster.Size, models string) string {
	return fmt.Sprintf("engine: {memory: %v, lend: %v}\nmodels: {%s}\n", memory, lends, models) + unfrozen
}

// read sends the prompt and returns the text, its error, and the longest silence. After 20 tokens it calls meanwhile.
func (c *splitCluster) read(t *testing.T, m *member, meanwhile func()) (text, problem string, silence time.Duration) {
	t.Helper()
	return readSplit(t, m, splitPrompt, meanwhile)
}

// readSplit is read with any prompt.
func readSplit(t *testing.T, m *member, prompt string, meanwhile func()) (text, problem string, silence time.Duration) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, m.url+"/api/generate", strings.NewReader(prompt))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines, last := bufio.NewScanner(resp.Body), time.Now()
	for n := 1; lines.Scan(); n++ {
		if n > 20 {
			silence = max(silence, time.Since(last))
		}
		last = time.Now()
		text += gjson.GetBytes(lines.Bytes(), "response").Str
		problem += gjson.GetBytes(lines.Bytes(), "error").Str
		if n == 20 && meanwhile != nil {
			meanwhile()
		}
	}
	if err := lines.Err(); err != nil {
		problem += err.Error()
	}
	return text, problem, silence
}

// parts returns the machines whose lent memory is used.
func (c *splitCluster) parts(t *testing.T) (lenders []*member) {
	t.Helper()
	for _, m := range c.testCluster {
		if len(processes(t, m, "lent/*.json")) > 0 {
			lenders = append(lenders, m)
		}
	}
	return lenders
}

// names joins the names of members.
func names(members []*member) (all string) {
	for _, m := range members {
		all += m.name
	}
	return all
}

func TestASplitModelResumesAfterTheLossOfAPart(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newSplitCluster(t, 3)
	c.split(t)
	text, problem, _ := c.read(t, c.testCluster[1], nil)
	if text != c.whole || problem != "" {
		t.Fatalf("split: %q %s\nwhole: %q", text, problem, c.whole)
	}
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		var before []*member
		text, problem, silence := c.read(t, c.testCluster[0], func() {
			before = c.parts(t) // only now, because this request may have started a new plan
			if err := syscall.Kill(processes(t, before[0], "lent/*.json")[0], signal); err != nil {
				t.Error(err)
			}
		})
		t.Logf("%v of a part: lenders %s, then %s, after a pause of %v", signal, names(before), names(c.parts(t)), silence.Round(10*time.Millisecond))
		if text != c.whole || problem != "" {
			t.Errorf("after %v of a part: %q %s\nwhole: %q", signal, text, problem, c.whole)
		}
	}
}

func TestASplitResponseThatCannotBeResumedEndsWithAClearErrorAndTheNextOneWorks(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	c := newSplitCluster(t, 2)
	a, b := c.testCluster[0], c.testCluster[1]
	for _, step := range []struct{ command, says string }{
		{"drain b", ""}, {"place big --split", "no other node is lending memory right now"}, {"undrain b", ""},
	} {
		if out, code := run(t, append(strings.Fields(step.command), "--api", a.url)...); (code == 0) != (step.says == "") || !strings.Contains(out, step.says) {
			t.Fatalf("%s: %d %s", step.command, code, out)
		}
	}
	eventually(t, "b lends again", func() bool { return nodeOf(t, a, "b").Lends.Free > 0 })
	c.split(t)
	long := strings.Replace(splitPrompt, ":120,", ":3000,", 1) // it must not end before its machine does
	for _, tc := range []struct {
		name          string
		victim, entry *member
		says          string
	}{
		{"the only lender is gone", b, a, "big:latest needs"},
		{"the lead is gone", a, b, "node a failed in the middle of the response"},
	} {
		var died time.Time
		text, problem, _ := readSplit(t, tc.entry, long, func() { tc.victim.crash(t); died = time.Now() })
		took := time.Since(died)
		t.Logf("%s: after %v: %s", tc.name, took.Round(10*time.Millisecond), problem)
		checkFigure(t, tc.name+", and the error", took, 10*time.Second)
		if !strings.HasPrefix(c.whole, text[:min(len(text), len(c.whole))]) || !strings.Contains(problem, tc.says) {
			t.Errorf("%s: after %v %q and the error %q", tc.name, took, text, problem)
		}
		tc.victim.start(t)
		tc.victim.up(t)
		c.settled(t)
		eventually(t, "the model answers again", func() bool {
			text, problem, _ = c.read(t, tc.entry, nil)
			return problem == ""
		})
		if text != c.whole {
			t.Errorf("%s: the next answer: %q\nwhole: %q", tc.name, text, c.whole)
		}
	}
}

func TestAPulledModelThatFitsNowhereAnswersOverTwoThreeOrFourMachines(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	needsLending(t)
	dir, err := filepath.Abs(engineDir(t))
	if err != nil {
		t.Fatal(err)
	}
	// With ten layers, even the file is larger than a machine's memory. A pull knows nothing else of a model.
	file, err := filepath.Rel(dir, testModel(t, append(slices.Clone(bigModel), "-layers", "10")...))
	if err != nil {
		t.Fatal(err)
	}
	_, mirror, _ := upstreamOf(t, "big", file)
	c, files := &splitCluster{}, []string{}
	configure := func(lends cluster.Size) string {
		return smallMachine(oneLayer, lends, fmt.Sprintf("replicas: 2, mirror: %q", mirror))
	}
	for _, name := range []string{"a", "b", "c", "d"} {
		m := realMember(t, name)
		files = append(files, configured(t, configure(nineLayers)))
		m.args = append(m.args, "--config", files[len(files)-1])
		c.testCluster = append(c.testCluster, m)
	}
	form(t, c.testCluster...)
	if out, err := runOllama(t, c.testCluster[3], "pull", "big"); err != nil || !strings.Contains(out, "success") {
		t.Fatalf("pull: %v: %s", err, out)
	}
	held := heldBy(t, c.testCluster[3], "big") // a stalled node may learn of the pull later than its entry node
	if len(held) != 1 {
		t.Errorf("the files are on %v, not on one machine", held)
	}
	for _, m := range c.testCluster {
		if len(nodeOf(t, m, m.name).Models) > 0 {
			c.readWhole(t, m)
		}
	}
	for i, lends := range []cluster.Size{nineLayers, fiveLayers, threeLayers} {
		for j, m := range c.testCluster {
			if err := os.WriteFile(files[j], []byte("p2p: {mdns: false}\n"+configure(lends)), 0o600); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the machines lend less", func() bool {
				n := nodeOf(t, c.testCluster[0], m.name)
				return n.Lends != nil && n.Lends.Total == int64(lends)
			})
		}
		for _, m := range c.parts(t) { // the running plan stays until it loses a part
			for _, pid := range processes(t, m, "lent/*.json") {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		var text, problem string
		eventually(t, "the model answers over the next number of machines", func() bool {
			text, problem, _ = c.read(t, c.testCluster[i], nil)
			return problem == "" && len(c.parts(t)) == i+1
		})
		_, models := ask(t, "GET", c.testCluster[i].url+"/api/v1/models/big", "")
		t.Logf("each lends %v: %s", lends, gjson.Get(models, "replicas.0.spread"))
		if text != c.whole {
			t.Errorf("over %d machines: %q\nwhole: %q", i+2, text, c.whole)
		}
	}
}

// TestFiguresOfASplitModel asks for a model that fits nowhere, which spreads it. It compares its speed with the predicted one, and with
// that of a bare llama-server --rpc that has the same layers and context, and streams too.
func TestFiguresOfASplitModel(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	model := []string{"-model", "noise", "-layers", "10", "-width", "768"}
	c := splitClusterOf(t, model, nil, 2, smallMachine(300e6, 500e6, quietModels))
	entry := c.testCluster[0]
	if text, problem, _ := c.read(t, entry, nil); text != c.whole || len(c.parts(t)) != 1 {
		t.Fatalf("over the lenders %q: %q %s", names(c.parts(t)), text, problem)
	}
	var predicted float64
	if _, err := fmt.Sscanf(nodeOf(t, entry, entry.name).Models[0].Spread, "about %g", &predicted); err != nil {
		t.Fatal(err)
	}
	addr := freeAddr(t)
	_, port, _ := strings.Cut(addr, ":")
	start(t, []string{"OMP_WAIT_POLICY=passive"}, lend.Find(newest(t)), "--port", port, "--threads", "1", "--device", "CPU")
	time.Sleep(2 * time.Second)
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", processes(t, entry, "split/*/engine.json")[0]))
	if err != nil {
		t.Fatal(err)
	}
	_, layers, _ := strings.Cut(string(environ), "LLAMA_ARG_N_GPU_LAYERS=")
	layers, _, _ = strings.Cut(layers, "\x00")
	bare := writer(t, c.file, "--rpc", addr, "-ngl", layers, "--ctx-size", "4096", "-ot", "^(output|token_embd)=CPU", "--fit", "off", "-fa", "on")
	const rounds, tokens = 21, 40
	var shares, speeds []float64
	for range rounds {
		began := time.Now()
		bare(tokens)
		alone, began := time.Since(began), time.Now()
		if _, err := complete(entry.url+"/api/generate", fmt.Sprintf(`{"model":"big","prompt":"The sea","raw":true,"options":{"num_predict":%d,"temperature":0}}`, tokens)); err != nil {
			t.Fatal(err)
		}
		ours := time.Since(began)
		shares, speeds = append(shares, float64(alone)/float64(ours)), append(speeds, tokens/ours.Seconds())
	}
	slices.Sort(shares)
	slices.Sort(speeds)
	share, speed := shares[rounds/2], speeds[rounds/2]
	t.Logf("medians of %d: %.1f tokens a second, predicted %.0f; %.1f %% of a bare llama-server --rpc", rounds, speed, predicted, 100*share)
	if share < .95 || predicted < .7*speed || predicted > 1.3*speed {
		t.Error("want 95 %, and a prediction within 30 %")
	}
}
