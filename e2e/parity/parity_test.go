package parity

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var (
	firstSeed = flag.Int("first", 1, "the first seed")
	seedCount = flag.Int("seeds", 6, "the number of seeds")
	onlySteps = flag.String("steps", "", "play only these steps of a seed, such as 2,5,9")
	onGPUs    = flag.Bool("gpu", false, "draw simulated GPUs; that needs a C compiler, Python and mount namespaces")
	replays   = flag.Int("replays", 12, "how often a failing day may be played again to find fewer steps that fail")
	verbose   = flag.Bool("logs", false, "print each step, and the logs of the programs")
)

// programs is the folder with the node and with an installation of Ollama whose runner is scripted.
var programs string

func TestMain(m *testing.M) {
	testenv.ClearSettings()
	var err error
	programs, err = os.MkdirTemp("", "ollamamax-parity-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(programs)
	m.Run()
	printReport()
}

func TestANodeIsNeverWorseThanOllamaAlone(t *testing.T) {
	testenv.Tier(t, "parity", "ci")
	install(t)
	t.Cleanup(func() { t.Logf("%d of %d background jobs were paused", jobsPaused.Load(), jobsPlayed.Load()) })
	forEachSeed(t, func(t *testing.T, seed int) {
		setup, steps := drawDay(seed, *onGPUs)
		replay := fmt.Sprintf("ONLY=requests SEED=%d", seed)
		if setup.vram > 0 {
			replay += " GPU=1"
		}

		check(t, setup, steps, replay, func(steps []step) result { return play(t, setup, steps) })
	})
}

// play is the player of the requests.
func play(t *testing.T, s setup, steps []step) result {
	return playUnspoiled(t, func(t *testing.T, r *result) {
		d := beginDay(t, s)
		d.isRepeatable = true
		defer func() { r.found, r.excuses = d.findings, d.excuses }()

		for _, step := range steps {
			if *verbose {
				t.Logf("%d. %s", step.number, step.action)
			}
			logged := len(d.node.log())
			r.played++
			step.play(d)

			if d.findings != nil {
				last := &d.findings[len(d.findings)-1]
				last.detail += fmt.Sprint("\nOllama runs with ", d.settings)
				last.detail += "\nThe node logged:\n" + debugLines.ReplaceAllString(d.node.log()[logged:], "")
				return
			}
			d.skipIfSpoiled()
		}
	})
}

var debugLines = regexp.MustCompile(`.* level=DEBUG .*\n`)

// install fills the folder programs. An Ollama looks for its runner beside its own file, so it is copied.
func install(t *testing.T) {
	ollama := filepath.Join(os.Getenv("OLLAMAMAX_ENGINE"), "bin", "ollama")
	if _, err := os.Stat(ollama); err != nil {
		testenv.Missing(t, "Ollama 0.40 or later", "install it from https://ollama.com/download, and run `make test-all`")
	}
	run(t, "install", "-D", ollama, filepath.Join(programs, "bin", "ollama"))

	if !isBuilt {
		build(t)
		isBuilt = true
	}
}

// isBuilt needs no lock, because only subtests run in parallel.
var isBuilt bool

// build compiles what any of the tests needs, so that nothing is compiled once the first has begun to play.
func build(t *testing.T) {
	run(t, "go", "build", "-trimpath", "-o", filepath.Join(programs, "lib", "ollama", "llama-server"), "./scripted")
	if os.Getenv("OLLAMAMAX_BINARY") == "" {
		run(t, "go", "build", "-trimpath", "-ldflags", "-s -w -X main.engineSearch=off", "-o", nodeProgram(), "../../cmd/ollamamax")
	}
	if *onGPUs {
		installGPU(t)
	}
}

// nodeProgram is the build under test. OLLAMAMAX_BINARY names another one, such as a release.
func nodeProgram() string {
	return cmp.Or(os.Getenv("OLLAMAMAX_BINARY"), filepath.Join(programs, "ollamamax"))
}

func run(t *testing.T, name string, args ...string) {
	t.Helper()
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, output)
	}
}
