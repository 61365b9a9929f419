package engine

import (
	"os"
	"os/exec"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestOnlyAProgramThatDoesNothingHangs(t *testing.T) {
	for name, c := range map[string]struct {
		awaited func(look int) bool
		used    func(look int) float64
		pause   int // the look before which the machine slept
		want    bool
	}{
		"a program that does nothing":          {want: true},
		"a slow one":                           {used: func(look int) float64 { return float64(look/4) / 100 }},
		"nobody waits":                         {awaited: func(int) bool { return false }},
		"other machines take over its answers": {awaited: func(look int) bool { return look%5 > 0 }, want: true},
		"one that answers short prompts":       {awaited: func(look int) bool { return look%2 > 0 }, used: func(look int) float64 { return float64(look/2) / 100 }},
		"the machine slept":                    {pause: 9},
		"it worked until half a minute before": {used: func(look int) float64 { return float64(min(look, 7)) }},
	} {
		var r runners
		now, hung := time.Now(), false
		for look := range 10 {
			awaited, used := true, 5.0
			if c.awaited != nil {
				awaited = c.awaited(look)
			}
			if c.used != nil {
				used = c.used(look)
			}
			if now = now.Add(checkRunnersEvery); c.pause > 0 && look == c.pause {
				now = now.Add(time.Hour)
			}
			hung = r.observe(now, awaited, used, hungAfter)
		}
		if hung != c.want {
			t.Errorf("%s: hangs %v", name, hung)
		}
	}
}

// program starts a program with arguments that has worked a little and now waits.
func program(t *testing.T, args ...string) {
	testenv.SkipInWine(t, "the CPU times of other processes")

	shell := []string{"sh", "-c", "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; echo; read line", "program"}
	if runtime.GOOS == "windows" {
		shell = []string{"cmd", "/c", "(for /l %i in (1,1,10000) do @set x=%i) & echo worked & set /p line= & rem"}
	}
	cmd := exec.Command(shell[0], append(shell[1:], args...)...)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = stdin.Close(); _ = cmd.Wait() })
	if _, err := stdout.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}

// hangs reports whether an engine with the programs of this test hangs within a time in which somebody waits for it.
func hangs(t *testing.T, within time.Duration, change func(e *Engine)) bool {
	e := newEngine(t, Config{Command: "ollama"})
	e.pid.Store(int64(os.Getpid()))
	e.awaited.Store(1)
	e.busy.Store(1)
	synctest.Test(t, func(t *testing.T) {
		for range within / checkRunnersEvery {
			time.Sleep(checkRunnersEvery)
			change(e)
			e.checkRunners(t.Context())
		}
	})
	return e.Hangs()
}

func TestASlowResponseIsNoHang(t *testing.T) {
	program(t, "--model", "m", "--port", "1")
	if !hangs(t, 2*time.Minute, func(*Engine) {}) {
		t.Error("the control: a program that does nothing does not hang")
	}
	looks := 0
	if !hangs(t, 2*time.Minute, func(e *Engine) {
		if looks++; looks == 10 { // another machine has taken over the response
			e.awaited.Store(0)
			e.busy.Store(0)
		}
	}) {
		t.Error("a program that hangs gets new prompts as soon as nobody waits for it")
	}
	if hangs(t, time.Hour, func(e *Engine) { e.chunksRead.Add(1) }) {
		t.Error("an engine that writes an answer hangs")
	}
	if hangs(t, 5*time.Minute, func(e *Engine) { e.status.Store(&Status{Loaded: []cluster.Loaded{{VRAM: 1}}}) }) {
		t.Error("a program hangs because its graphics card computes for five minutes")
	}
}

func TestASlowLenderIsNoHang(t *testing.T) {
	testenv.Tier(t, "long")
	program(t, "--model", "m", "--port", "1")
	lenders := func(work float64, gpus bool) func(*Engine) {
		total := 0.
		return func(e *Engine) {
			total += work
			e.deps.RemoteWork = func() (float64, bool) { return total, gpus }
		}
	}
	if !hangs(t, 2*time.Minute, lenders(0, false)) {
		t.Error("the control: nothing works, and the engine does not hang")
	}
	if hangs(t, 3*time.Minute, lenders(1, false)) {
		t.Error("the engine hangs while its lenders work")
	}
	if hangs(t, 3*time.Minute, lenders(0, true)) {
		t.Error("the engine hangs because a lender's graphics card computes for three minutes")
	}
}

// The engine's command may be a script that starts a container. Its programs here sleep while the Ollama in the container works.
func TestAContainerThatWorksIsNoHang(t *testing.T) {
	program(t, "run", "--network", "host", "ollama/ollama")
	if hangs(t, 2*time.Minute, func(*Engine) {}) {
		t.Error("it hangs")
	}
}

func TestAnEngineThatWorksAgainHasTheModelsOfToday(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, _ *ollama) {
		e.hangs.Store(true)
		e.probeLock <- struct{}{}
		e.lastResponses = probeResponses{} // somebody pulls its first model
		<-e.probeLock
		e.status.Store(&Status{Engine: cluster.Engine{Condition: cluster.EngineReady}})
		time.Sleep(fullProbeEvery * probeInterval)
		expect(t, e, "while it hangs", cluster.EngineSilent)
		e.hangs.Store(false)
		time.Sleep(2 * probeInterval)
		expect(t, e, "when it works again", cluster.EngineReady)
	})
}
