package machine

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// There are two sources of NVIDIA's GPUs. The operating system lists the devices, and knows whether one is asleep or gone. The program
// nvidia-smi adds their memory, load and temperature. This file runs the program, and merges both lists.

const (
	smiProgram = "nvidia-smi"
	smiQuery   = "--query-gpu=uuid,name,memory.total,memory.free,utilization.gpu,temperature.gpu"
	// smiTimeout is how long the program may run before it counts as hung. It needs some seconds to wake the driver.
	smiTimeout = 30 * time.Second
	// smiRefused is the program's exit status if this user may not open the GPU's device files. Ollama's user may.
	smiRefused = 4
	// smiMismatch is the program's exit status if its library and the running driver have different versions.
	smiMismatch = 18
	// maxQuotedOutput is how many bytes of the program's output a message for the user quotes.
	maxQuotedOutput = 160
	// causeNotInstalled means that nvidia-smi is not installed, which is no fault of a GPU. Package cluster has no special cause for that.
	causeNotInstalled = cluster.CauseOther
)

var (
	nvidiaBuiltInName = regexp.MustCompile(`\b(GB10|Orin|Thor|Xavier|Tegra)\b`)

	reasonHangs = cluster.Reason{Cause: cluster.CauseDriverHangs, Text: "the GPU driver hangs: nvidia-smi is not responding"}
)

// nvidia runs nvidia-smi and keeps its last output. A process that hangs in the driver cannot be killed, so at most one runs at a time, and
// nobody waits for it to exit.
type nvidia struct {
	system   System
	finished chan struct{}           // signalled after each run
	loaded   func() []cluster.Loaded // returns what the engine lists now

	mu         sync.Mutex
	startedAt  time.Time     // start of the last run
	running    chan struct{} // closed when the current run ends; nil between runs
	kill       context.CancelFunc
	gpus       []gpu            // every GPU that nvidia-smi has ever listed
	trouble    cluster.Reason   // what went wrong in the last run, if anything
	output     Output           // the raw result of the last run
	runs       int64            // how many have ended
	loadedThen []cluster.Loaded // what the engine listed when the last run began
}

// start starts nvidia-smi, unless it is running already. It returns the start time of the run, and a channel that is closed at its end.
func (n *nvidia) start(ctx context.Context) (began time.Time, ended <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.running == nil {
		// A slow run continues after the caller has given up.
		ctx, kill := context.WithTimeout(context.WithoutCancel(ctx), smiTimeout)
		n.startedAt = time.Now()
		n.running = make(chan struct{})
		n.kill = kill
		go n.run(ctx)
	}
	return n.startedAt, n.running
}

// run runs nvidia-smi once, stores its result, and signals the end of the run.
func (n *nvidia) run(ctx context.Context) {
	loaded := n.loaded()
	text, err := n.system.Output(ctx, smiProgram, smiQuery, "--format=csv,noheader,nounits")

	n.mu.Lock()
	defer n.mu.Unlock()

	// If the program was killed, the context says why. A timeout counts as a hang, but a call of stop says nothing about the GPUs.
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	if !errors.Is(err, context.Canceled) {
		n.runs++
		n.loadedThen = loaded
		n.output = outputOf(text, err)
		fromSMI := parseSMI(string(text))
		n.trouble = smiTrouble(string(text), err, len(fromSMI))

		whyMissing := reasonGone
		if n.trouble != (cluster.Reason{}) {
			whyMissing = n.trouble
		}
		n.gpus = withMissing(fromSMI, n.gpus, whyMissing)
	}

	n.kill()
	close(n.running)
	n.running = nil
	periodic.Wake(n.finished)
}

// stop kills nvidia-smi if it is running.
func (n *nvidia) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running != nil {
		n.kill()
	}
}

// lastRun returns the number of the last run, and what the engine listed when it began.
func (n *nvidia) lastRun() (number int64, loaded []cluster.Loaded) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runs, n.loadedThen
}

func (n *nvidia) lastStart() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.startedAt
}

// mergeInto replaces NVIDIA's GPUs in the system's list by what the program said about them.
func (n *nvidia) mergeInto(all []gpu) []gpu {
	n.mu.Lock()
	gpus := slices.Clone(n.gpus)
	trouble := n.trouble
	stuck := n.running != nil && time.Since(n.startedAt) >= smiTimeout
	n.mu.Unlock()
	if stuck {
		trouble = reasonHangs
	}

	fromSystem := slices.DeleteFunc(slices.Clone(all), func(g gpu) bool { return !isNVIDIA(g) })
	if len(gpus) == 0 {
		gpus = gpusWithoutSMI(fromSystem, trouble)
	} else {
		updateSinceSMI(gpus, fromSystem, stuck)
	}

	otherMakers := slices.DeleteFunc(slices.Clone(all), isNVIDIA)
	return append(gpus, otherMakers...)
}

// gpusWithoutSMI returns the NVIDIA GPUs from the system's list, marked with any trouble. It is used while nvidia-smi has never listed one.
func gpusWithoutSMI(fromSystem []gpu, trouble cluster.Reason) []gpu {
	// Only a GPU's driver can hang, so a hang proves that there is a GPU.
	if len(fromSystem) == 0 && trouble.Cause == cluster.CauseDriverHangs {
		fromSystem = []gpu{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
	}

	smiFailed := trouble.Cause != "" && trouble.Cause != causeNotInstalled

	for i := range fromSystem {
		g := &fromSystem[i]
		// A fault that the system has reported stays, and a built-in GPU is not judged by nvidia-smi.
		hasFault := g.Cause != ""
		if !smiFailed || hasFault || g.BuiltIn {
			continue
		}
		if trouble.Cause == cluster.CauseDriverFails {
			// The driver has never listed a GPU, so it counts as missing rather than broken, and no engine can use this one.
			g.Use = cluster.Unused
			g.fail(cluster.Reason{Cause: cluster.CauseNoDriver, Text: trouble.Text})
		} else {
			g.fail(trouble)
		}
	}
	return fromSystem
}

// updateSinceSMI updates the GPUs that nvidia-smi listed with what has happened since its last run. stuck says that the current run hangs.
func updateSinceSMI(gpus, fromSystem []gpu, stuck bool) {
	// The system's list says how many GPUs are gone. That many at the end of gpus are marked, because the GPUs that
	// nvidia-smi has stopped listing come last.
	goneCount := count(fromSystem, isGone)
	presentCount := len(gpus) - goneCount

	allAsleep := len(fromSystem) > 0 && count(fromSystem, func(g gpu) bool { return g.Asleep }) == len(fromSystem)

	for i := range gpus {
		g := &gpus[i]
		switch {
		case i >= presentCount:
			g.fail(reasonGone)
		case stuck:
			g.fail(reasonHangs)
		case g.Cause == causeNotInstalled:
			// nvidia-smi has been uninstalled since it listed this GPU.
			g.Cause = cluster.CauseUnreadable
		case allAsleep && g.Cause == "":
			// No program uses a sleeping GPU, so the figures of the last run are out of date.
			g.Asleep = true
			g.Memory.Free = g.Memory.Total
			g.Busy = new(0)
			g.Heat = nil
		}
	}
}

// smiTrouble returns the problem that a run of nvidia-smi shows, if any.
func smiTrouble(text string, err error, parsedGPUs int) cluster.Reason {
	lines := strings.Count(strings.TrimSpace(text), "\n") + 1
	oneLine := strings.Join(strings.Fields(text), " ")
	excerpt := plaintext.Cut(plaintext.Line(oneLine), maxQuotedOutput)

	var failed interface{ ExitCode() int }
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return reasonHangs
	case isNotInstalled(err):
		return cluster.Reason{Cause: causeNotInstalled, Text: "nvidia-smi is not installed"}
	case errors.As(err, &failed) && failed.ExitCode() == smiMismatch:
		return cluster.Reason{Cause: cluster.CauseDriverUpdated, Text: "the GPU driver was updated, but the old version is still loaded"}
	case errors.As(err, &failed) && failed.ExitCode() == smiRefused:
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "the node's user may not run nvidia-smi: add that user to the group video"}
	case errors.As(err, &failed) && failed.ExitCode() > 0:
		return cluster.Reason{Cause: cluster.CauseDriverFails, Text: "the GPU driver reports: " + cmp.Or(excerpt, err.Error())}
	case err != nil:
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "cannot run nvidia-smi: " + err.Error()}
	case excerpt == "":
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "nvidia-smi printed nothing"}
	case parsedGPUs < lines:
		// Each GPU has one line, so a line that was not understood may be a GPU's.
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "cannot parse the output of nvidia-smi: " + excerpt}
	}
	return cluster.Reason{}
}

// isNotInstalled reports whether a program could not be run because it does not exist.
func isNotInstalled(err error) bool {
	return errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist)
}

// parseSMI returns the GPUs in the output of nvidia-smi. It skips lines that describe none.
func parseSMI(text string) (gpus []gpu) {
	for line := range strings.Lines(text) {
		if len(gpus) == cluster.MaxAccelerators {
			break
		}
		if g, ok := parseSMILine(line); ok {
			gpus = append(gpus, g)
		}
	}
	return gpus
}

// parseSMILine reads a line such as "GPU-8f6d, NVIDIA GeForce RTX 4090, 24564, 23600, 3, 41", whose fields are those of smiQuery.
// In place of any of the four figures, there may be a note such as [N/A].
func parseSMILine(line string) (gpu, bool) {
	fields := strings.Split(strings.TrimSpace(line), ",")
	if len(fields) < 6 {
		return gpu{}, false
	}

	// The figures are counted from the end, because a name may have commas.
	firstFigure := len(fields) - 4
	totalText := fields[firstFigure]
	freeText := fields[firstFigure+1]
	busyText := fields[firstFigure+2]
	heatText := fields[firstFigure+3]

	g := gpu{
		id:    fields[0],
		Maker: cluster.NVIDIA,
		Use:   cluster.Expected,
		Name:  strings.TrimSpace(strings.Join(fields[1:firstFigure], ",")),
	}
	g.BuiltIn = builtIn(g.Maker, g.Name)
	g.Unified = g.BuiltIn

	// Only a built-in GPU, such as a Jetson's, may have an id of another form.
	if !strings.HasPrefix(g.id, "GPU-") && !g.BuiltIn {
		return gpu{}, false
	}

	// For a note or an impossible number, numberUpTo returns -1, which optionalInt turns into nil.
	g.Busy = optionalInt(numberUpTo(busyText, 100), 100)
	g.Heat = optionalInt(numberUpTo(heatText, maxHeat), maxHeat)
	totalMiB := numberUpTo(totalText, maxVRAM>>20)
	if totalMiB > 0 {
		g.Memory = cluster.Memory{Total: totalMiB << 20, Free: unreported}
		if freeMiB := numberUpTo(freeText, totalMiB); freeMiB >= 0 {
			g.Memory.Free = freeMiB << 20
		}
	}

	needsReset := strings.Contains(line, "[GPU requires reset]") || strings.Contains(line, "[GPU is lost]")
	if needsReset {
		g.fail(cluster.Reason{Cause: cluster.CauseDriverFails, Text: "the GPU driver reports that the GPU needs a reset"})
		return g, true
	}

	// A note in place of the VRAM size, such as "[Not Supported]" or "N/A", is normal. Any other invalid size is reported. The GPU may
	// still be healthy, so it keeps its load and temperature, which g.fail would clear.
	totalIsInvalid := totalMiB < 0
	totalIsNote := strings.Contains(totalText, "[") || strings.Contains(totalText, "/")
	if totalIsInvalid && !totalIsNote {
		g.Cause = cluster.CauseUnreadable
		g.Why = "nvidia-smi reports an impossible VRAM size"
	}
	return g, true
}
