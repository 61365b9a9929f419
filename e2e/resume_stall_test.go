package e2e

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// fakeWithModel is a node with a fake Ollama that holds a model, and the flags given.
func fakeWithModel(t *testing.T, name, model string, flags ...string) *member {
	t.Helper()
	return tuned(t, name, "engine: {slots: 128}\n", append([]string{"-slots", "128", "-model", model}, flags...)...)
}

// told returns what the model m answers to prompts, from another fake engine without delays.
func told(t *testing.T, prompts []prompt) []reply {
	t.Helper()
	return undisturbed(t, startFake(t, "-slots", "128"), prompts)
}

func TestFiguresOfFrozenEngines(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := form(t, evenly(t, ""), fakeWithModel(t, "b", "m", "-token-gap", "20ms"), fakeWithModel(t, "c", "m", "-token-gap", "20ms"))
	entry, prompts := c[0], clienttest.Mixed(18, "m", 100)
	c.warm(t, "m", c[1:]...)
	want := undisturbed(t, entry.url, prompts) // shows what gaps are usual
	var all tally
	for round := range 2 {
		for _, victim := range c[1:] {
			r := interrupt(t, entry, prompts, 20, func() { fault(t, victim, `{"kind":"freeze"}`) }, victim.name)
			all.add(r, want, 0)
			fault(t, victim, `{"kind":"none"}`)
			if n := r.mustBeResumed(); n == 0 && round == 0 {
				t.Errorf("%s served nothing when it froze", victim.name)
			}
		}
	}
	all.report(t, "engines frozen in mid-stream, 20 ms between tokens")
	if longest := quantile(all.pauses, 1); longest > 5*time.Second {
		t.Errorf("a stream went on only after %v", longest)
	}
	by, n := resumes(t, entry)
	if by[`broke="frozen",method="raw"`]+by[`broke="frozen",method="prefill"`] != n || n == 0 {
		t.Errorf("how streams went on is counted as %v", by)
	}
}

func TestFiguresOfStreamsThatAreResumedWhereTheirModelMustBeLoaded(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	const load = 3 * time.Second
	entry := fakeMember(t, "a")
	entry.args = append(entry.args, "--config", configured(t, "schedule: {policy: weighted, weights: {c: 0}}\n"))
	c := form(t, entry, fakeWithModel(t, "b", "m", "-token-gap", "10ms"), fakeWithModel(t, "c", "m", "-token-gap", "10ms", "-load-time", load.String()))
	c.warm(t, "m", c[1])
	prompts := clienttest.Mixed(6, "m", 200)
	want := told(t, prompts)
	var all tally
	r := killing(t, c[0], prompts, 50, c[1])
	all.add(r, want, 0)
	all.report(t, fmt.Sprintf("the other node loads for %v, which only Ollama's own routes tell", load))
	if longest := quantile(all.pauses, 1); all.broken != len(prompts) || longest < load || longest > load+3*time.Second {
		t.Errorf("%d of %d broke; the pause with a load of %v is %v", all.broken, len(prompts), load, longest)
	}
}

func TestFiguresOfStreamsThatOutliveTheGraceOfTheirNode(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	stopping := tuned(t, "b", "engine: {slots: 128}\nnode: {stop_grace: 30s}\n", "-slots", "128", "-model", "m", "-token-gap", "100ms")
	c := form(t, evenEntryNode(t), stopping, fakeWithModel(t, "c", "m", "-token-gap", "100ms"))
	c.warm(t, "m", c[1:]...)
	prompts := clienttest.Mixed(24, "m", 400) // 40 s, and the grace is 30 s
	want := told(t, prompts)
	round := &interrupted{prompts: prompts, wait: askAll(t.Context(), c[0].url, prompts), failed: []string{"b"}}
	round.first = begun(t, c[0], prompts, 1)
	asked := time.Now()
	round.at = asked
	if err := c[1].Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-c[1].exited
	stopped := time.Since(asked)
	var all tally
	all.add(round, want, 0)
	all.report(t, fmt.Sprintf("a node stopped after %v", stopped.Round(time.Millisecond)))
	if stopped < 29*time.Second || stopped > 40*time.Second || c[1].err != nil {
		t.Errorf("the node stopped after %v: %v", stopped, c[1].err)
	}
	if _, n := resumes(t, c[0]); n != round.mustBeResumed() || n == 0 {
		t.Errorf("%d streams went on, want %d", n, round.mustBeResumed())
	}
}

// killEngine kills all processes of a member's own engine, but not the node.
func killEngine(t *testing.T, m *member) {
	t.Helper()
	if err := syscall.Kill(-enginePID(t, m.dataDir), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

func TestStreamsWaitForTheirEngineToBeStartedAgain(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, teller(t, "a"))
	prompts := clienttest.Mixed(12, "m", 300)
	want := told(t, prompts)
	c[0].engine = "http://" + engineStarted.FindStringSubmatch(c[0].output.String())[1]
	fault(t, c[0], `{"kind":"freeze","after":100}`) // so that no stream ends before the kill
	r := &interrupted{prompts: prompts, wait: askAll(t.Context(), c[0].url, prompts), failed: []string{"a"}}
	r.first = begun(t, c[0], prompts, 50)
	r.at = time.Now()
	killEngine(t, c[0])
	var all tally
	all.add(r, want, firstToken)
	all.report(t, "the only engine killed")
	if all.broken != len(prompts) {
		t.Errorf("%d of %d broke", all.broken, len(prompts))
	}
}
