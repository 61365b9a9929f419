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
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const (
	smiProgram = "nvidia-smi"
	smiQuery   = "--query-gpu=uuid,name,memory.total,memory.free,utilization.gpu,temperature.gpu"
	// smiTimeout is how long the program may run before it counts as hung. It needs some seconds to wake the driver.
	smiTimeout = 30 * time.Second
	// smiMismatch is the program's exit status if its library and the running driver have different versions.
	smiMismatch = 18
)

var (
	nvidiaBuiltInName = regexp.MustCompile(`\b(GB10|Orin|Thor|Xavier|Tegra)\b`)

	hangs = cluster.Reason{Cause: cluster.CauseDriverHangs, Text: "the GPU driver hangs: nvidia-smi is not responding"}
)

// nvidia runs nvidia-smi and keeps its last output. A process that hangs in the driver cannot be killed, so at most one runs at a time, and
// nobody waits for it to exit.
type nvidia struct {
	system   System
	answered chan struct{} // signalled after each run

	mu      sync.Mutex
	asked   time.Time
	running chan struct{} // closed at the program's end; nil: none runs
	kill    context.CancelFunc
	gpus    []gpu          // all that it has ever listed
	trouble cluster.Reason // of its last run
	output  Output         // of its last run
}

// ask starts the program, unless it runs. It returns when that run began, and a channel that is closed at its end.
func (n *nvidia) ask(ctx context.Context) (began time.Time, ended <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running == nil {
		ctx, kill := context.WithTimeout(context.WithoutCancel(ctx), smiTimeout) // a slow run continues after the caller has given up
		n.asked, n.running, n.kill = time.Now(), make(chan struct{}), kill
		go n.run(ctx)
	}
	return n.asked, n.running
}

func (n *nvidia) run(ctx context.Context) {
	text, err := n.system.Output(ctx, smiProgram, smiQuery, "--format=csv,noheader,nounits")
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil {
		err = cmp.Or(ctx.Err(), err)
	}
	if !errors.Is(err, context.Canceled) {
		n.output = outputOf(text, err)
		fromSMI := parseSMI(string(text))
		n.trouble = smiTrouble(string(text), err, len(fromSMI))
		n.gpus = withMissing(fromSMI, n.gpus, cmp.Or(n.trouble, gone))
	}
	n.kill()
	close(n.running)
	n.running = nil
	select {
	case n.answered <- struct{}{}:
	default:
	}
}

// stop kills a program that runs.
func (n *nvidia) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running != nil {
		n.kill()
	}
}

func (n *nvidia) lastAsked() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.asked
}

// describe replaces NVIDIA's GPUs in the system's list by what the program said about them.
func (n *nvidia) describe(all []gpu) []gpu {
	n.mu.Lock()
	gpus, trouble := slices.Clone(n.gpus), n.trouble
	stuck := n.running != nil && time.Since(n.asked) >= smiTimeout
	n.mu.Unlock()
	if stuck {
		trouble = hangs
	}
	fromSystem := slices.DeleteFunc(slices.Clone(all), func(g gpu) bool { return !isNVIDIA(g) })
	if len(gpus) == 0 {
		gpus = gpusWithoutSMI(fromSystem, trouble)
	} else {
		updateSinceSMI(gpus, fromSystem, stuck)
	}
	return append(gpus, slices.DeleteFunc(slices.Clone(all), isNVIDIA)...)
}

// gpusWithoutSMI returns the NVIDIA GPUs from the system's list, marked with any trouble. It is used while nvidia-smi has never listed one.
func gpusWithoutSMI(fromSystem []gpu, trouble cluster.Reason) []gpu {
	if len(fromSystem) == 0 && trouble.Cause == cluster.CauseDriverHangs { // only a GPU's driver can hang
		fromSystem = []gpu{{Accelerator: cluster.Accelerator{Maker: cluster.NVIDIA, Use: cluster.Expected}}}
	}
	smiFailed := trouble.Cause != "" && trouble.Cause != cluster.CauseOther // CauseOther only means that it is not installed
	for i := range fromSystem {
		g := &fromSystem[i]
		// A fault that the system has reported stays, and a built-in GPU is not judged by nvidia-smi.
		if !smiFailed || g.Cause != "" || g.BuiltIn {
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

// updateSinceSMI updates the GPUs that nvidia-smi listed with what has happened since its last run.
func updateSinceSMI(gpus, fromSystem []gpu, stuck bool) {
	// As many GPUs as the system has lost are marked as gone. They are taken from the end, where withMissing puts those that
	// nvidia-smi no longer lists.
	firstGone := len(gpus) - count(fromSystem, isGone)
	allAsleep := len(fromSystem) > 0 && count(fromSystem, func(g gpu) bool { return g.Asleep }) == len(fromSystem)
	for i := range gpus {
		g := &gpus[i]
		switch {
		case i >= firstGone:
			g.fail(gone)
		case stuck:
			g.fail(hangs)
		case g.Cause == cluster.CauseOther: // nvidia-smi has been uninstalled since it listed this GPU
			g.Cause = cluster.CauseUnreadable
		case allAsleep && g.Cause == "": // no program uses a sleeping GPU, so the figures of the last run are out of date
			g.Asleep = true
			g.Memory.Free = g.Memory.Total
			g.Busy = new(0)
			g.Heat = nil
		}
	}
}

// smiTrouble returns the problem that a run of nvidia-smi shows, if any. CauseOther means that nvidia-smi is not installed.
func smiTrouble(text string, err error, parsedGPUs int) cluster.Reason {
	lines := strings.Count(strings.TrimSpace(text), "\n") + 1
	said := plaintext.Cut(plaintext.Line(strings.Join(strings.Fields(text), " ")), 160)
	var failed interface{ ExitCode() int }
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return hangs
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return cluster.Because("nvidia-smi is not installed")
	case errors.As(err, &failed) && failed.ExitCode() == smiMismatch:
		return cluster.Reason{Cause: cluster.CauseDriverUpdated, Text: "the GPU driver was updated, but the old version is still loaded"}
	case errors.As(err, &failed) && failed.ExitCode() > 0:
		return cluster.Reason{Cause: cluster.CauseDriverFails, Text: "the GPU driver reports: " + cmp.Or(said, err.Error())}
	case err != nil:
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "cannot run nvidia-smi: " + err.Error()}
	case said == "":
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "nvidia-smi printed nothing"}
	case parsedGPUs < lines: // each GPU has one line, so a line that was not understood may be a GPU's
		return cluster.Reason{Cause: cluster.CauseUnreadable, Text: "cannot parse the output of nvidia-smi: " + said}
	}
	return cluster.Reason{}
}

// parseSMI reads lines such as "GPU-8f6d, NVIDIA GeForce RTX 4090, 24564, 23600, 3, 41". Any figure may be a note in brackets.
func parseSMI(text string) (gpus []gpu) {
	for line := range strings.Lines(text) {
		fields := strings.Split(strings.TrimSpace(line), ",")
		if len(fields) < 6 || len(gpus) == cluster.MaxAccelerators {
			continue
		}
		figures := fields[len(fields)-4:] // counted from the end, because a name may have commas
		totalText, freeText, busyText, heatText := figures[0], figures[1], figures[2], figures[3]
		g := gpu{id: fields[0]}
		g.Maker, g.Use = cluster.NVIDIA, cluster.Expected
		g.Name = strings.TrimSpace(strings.Join(fields[1:len(fields)-4], ","))
		g.BuiltIn = builtIn(g.Maker, g.Name)
		g.Unified = g.BuiltIn
		if !strings.HasPrefix(g.id, "GPU-") && !g.BuiltIn { // a Jetson's id has another form
			continue
		}
		// For a note or an impossible number, numberUpTo returns -1, which figure turns into nil. The sizes are in MiB.
		g.Busy = figure(numberUpTo(busyText, 100), 100)
		g.Heat = figure(numberUpTo(heatText, maxHeat), maxHeat)
		total := numberUpTo(totalText, maxVRAM>>20)
		free := int64(unreported)
		if n := numberUpTo(freeText, total); n >= 0 {
			free = n << 20
		}
		if total > 0 {
			g.Memory = cluster.Memory{Total: total << 20, Free: free}
		}
		switch {
		case strings.Contains(line, "[GPU requires reset]"), strings.Contains(line, "[GPU is lost]"):
			g.fail(cluster.Reason{Cause: cluster.CauseDriverFails, Text: "the GPU driver reports that the GPU needs a reset"})
		case total < 0 && !strings.ContainsAny(totalText, "[/"): // neither a size nor [N/A]
			g.Cause, g.Why = cluster.CauseUnreadable, "nvidia-smi reports an impossible VRAM size"
		}
		gpus = append(gpus, g)
	}
	return gpus
}
