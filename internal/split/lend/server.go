package lend

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	gopsutil "github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/process"
)

// Folder is the folder in the data directory that has a record of each server.
const Folder = "lent"

// EndOrphans ends the servers that a crashed node left behind.
func EndOrphans(dataDir string, log *slog.Logger) error {
	records, err := filepath.Glob(filepath.Join(dataDir, Folder, "*.json"))
	for _, record := range records {
		err = errors.Join(err, process.EndOrphan(record, log))
	}
	return err
}

// Find returns the path of ggml-rpc-server, or "" if this machine has none. It looks beside Ollama's other programs, on the PATH,
// and where Debian puts it.
func Find(ollama string) string {
	const name = "ggml-rpc-server"
	if path, err := realPath(ollama); err == nil {
		if found := besideOllama(path, name); found != nil {
			return found[0]
		}
	}
	if found, err := exec.LookPath(name); err == nil {
		return found
	}
	found, _ := filepath.Glob("/usr/libexec/*/llama/bin/" + name) // the pattern is well-formed
	return strings.Join(found[:min(1, len(found))], "")
}

// errEnded says that the server has ended before it listened, perhaps because another program took its port.
var errEnded = errors.New("ggml-rpc-server failed to start")

// start starts a server for a loan and waits until it listens.
func (l *Lender) start(ctx context.Context, loan *loan) (*process.Process, error) {
	for attempt := 1; ; attempt++ {
		server, err := l.startOnce(ctx, loan)
		if attempt == 3 || !errors.Is(err, errEnded) {
			return server, err
		}
	}
}

func (l *Lender) startOnce(ctx context.Context, loan *loan) (*process.Process, error) {
	program := l.deps.Program()
	if program == "" {
		return nil, errors.New("ggml-rpc-server is not installed on this node")
	}
	addr, err := process.FreeAddr()
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	folder, weights := filepath.Join(l.deps.DataDir, Folder), l.weights(loan.group)
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}
	cmd := exec.Command(program, "--host", host, "--port", port, "--threads", l.threads(ctx))
	if len(loan.shares) > 0 { // without a choice, it uses all GPUs and nothing else
		cmd.Args = append(cmd.Args, "--device", loan.deviceList())
	}
	// Without this, threads wait in busy loops. Beside an engine that also computes, that is many times slower.
	cmd.Env = append(slices.Clone(l.deps.Environ), "OMP_WAIT_POLICY=passive")
	if loan.bytes > 0 && l.deps.Room(loan.bytes) && os.MkdirAll(weights, 0o700) == nil &&
		deleteDamagedWeights(ctx, weights) == nil { // without the cache, the next load only takes longer
		cmd.Args, cmd.Env = append(cmd.Args, "--cache"), append(cmd.Env, "LLAMA_CACHE="+weights)
	}
	server, err := process.Start(cmd, filepath.Join(folder, port+".json"), l.deps.Log, func(text string, _ bool) {
		l.deps.Log.Debug("ggml-rpc-server output", "group", loan.group, "line", text)
		if _, version, found := strings.Cut(text, "Starting RPC server v"); found {
			l.noteVersion(version)
		}
	})
	if err != nil {
		return nil, err
	}
	// If memory runs out, Linux then ends this program, and not one of the owner's. Other systems have no such file.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", server.PID), []byte("1000"), 0)
	if err := listening(ctx, server, addr); err != nil {
		server.Stop()
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	loan.addr, loan.pid = addr, server.PID
	return server, nil
}

// deviceList returns the value of the server's flag --device.
func (l *loan) deviceList() string {
	var names []string
	for _, s := range l.shares {
		names = append(names, s.device)
	}
	return strings.Join(names, ",")
}

// weights returns the folder where the servers of a group keep weights.
func (l *Lender) weights(group string) string {
	return filepath.Join(l.deps.DataDir, Folder, "weights", fmt.Sprintf("%x", sha256.Sum256([]byte(group))))
}

// deleteOldWeights deletes the weights of groups that have had no loan for a while.
func (l *Lender) deleteOldWeights(now time.Time) error {
	l.mu.Lock()
	used := map[string]bool{}
	for group := range l.loans {
		used[l.weights(group)] = true
	}
	l.mu.Unlock()
	folders, err := filepath.Glob(filepath.Join(filepath.Dir(l.weights("")), "*"))
	for _, folder := range folders {
		info, failure := os.Stat(folder)
		switch {
		case failure != nil:
		case used[folder]:
			failure = os.Chtimes(folder, now, now)
		case now.Sub(info.ModTime()) > keepWeights:
			failure = os.RemoveAll(folder)
		}
		err = errors.Join(err, failure)
	}
	return err
}

// threads returns the number of threads for a server: the owner's LLAMA_ARG_THREADS if that is set, or else one for each core.
func (l *Lender) threads(ctx context.Context) string {
	for _, setting := range slices.Backward(l.deps.Environ) { // the last one counts
		if n, found := strings.CutPrefix(setting, "LLAMA_ARG_THREADS="); found {
			return n
		}
	}
	cores, err := cpu.CountsWithContext(ctx, false)
	if err != nil {
		return "1"
	}
	return strconv.Itoa(max(cores, 1))
}

// listening waits until a server accepts connections.
func listening(ctx context.Context, server *process.Process, addr string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, maxWaiting, errors.New("ggml-rpc-server did not start listening"))
	defer cancel()
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn.Close()
		}
		select {
		case <-server.Ended:
			return fmt.Errorf("%w: %w", errEnded, server.Err)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(lookAgain):
		}
	}
}

// noteVersion records the version of ggml-rpc-server.
func (l *Lender) noteVersion(version string) {
	l.mu.Lock()
	changed := l.version != version
	l.version = version
	l.mu.Unlock()
	if changed {
		l.deps.Changed()
	}
}

// watch ends loans that must not go on, until ctx ends. It also finds out which version of the program this machine has.
func (l *Lender) watch(ctx context.Context) {
	var looked time.Time
	lent, failure := false, ""
	ticker := periodic.NewTicker(ctx, checkEvery)
	defer ticker.Stop()
	for {
		lends := l.deps.Memory() > 0
		// An owner who has just begun to lend expects to see the effect at once.
		if now := time.Now(); now.Sub(looked) >= lookEvery || (lends && !lent) {
			looked = now
			if err := errors.Join(l.detectProgram(ctx), l.deleteOldWeights(now)); err != nil && err.Error() != failure && ctx.Err() == nil {
				failure = err.Error()
				l.deps.Log.Warn("this node cannot lend memory", "why", err)
			}
		}
		lent = lends
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			l.check()
			l.measure(ctx)
		}
	}
}

// detectProgram finds out the GPUs and the version of ggml-rpc-server, if they are unknown and there is memory to lend.
func (l *Lender) detectProgram(ctx context.Context) error {
	if l.deps.Memory() == 0 {
		return nil
	}
	l.GPUs(ctx)
	l.mu.Lock()
	known, shares := l.version != "", l.devices.divide(request{})
	l.mu.Unlock()
	if known {
		return nil
	}
	server, err := l.start(ctx, &loan{shares: shares})
	if err == nil {
		server.Stop()
	}
	return err
}

// tolerance is how far servers may exceed the lent memory: a borrower only estimates what its model needs.
const tolerance = 1.1

// check ends each loan whose borrower is no longer the head node of its model, or whose server somebody has suspended. If the
// servers together use more than the owner lends, it also ends the one that exceeds its loan the most.
func (l *Lender) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	var used int64
	var worst *loan
	for _, loan := range l.loans {
		if err := l.deps.CheckHead(loan.head, loan.group); err != nil {
			loan.end(err)
		}
		if loan.pid != 0 && loan.measure() {
			loan.end(errors.New("its ggml-rpc-server was suspended"))
		}
		used += loan.used()
		if worst == nil || loan.used()-loan.bytes > worst.used()-worst.bytes {
			worst = loan
		}
	}
	if total := l.deps.Memory(); float64(used) > tolerance*float64(total) {
		worst.end(fmt.Errorf("it uses %s and requested %s, but this node lends %s in total",
			cluster.FormatSize(worst.used()), cluster.FormatSize(worst.bytes), cluster.FormatSize(total)))
	}
}

// measure records the server's RAM and CPU time. It reports whether somebody has suspended the server, which then does not resume by
// itself.
func (l *loan) measure() (stopped bool) {
	p, err := gopsutil.NewProcess(int32(l.pid))
	if err != nil {
		return false // it has ended
	}
	if m, err := p.MemoryInfo(); err == nil {
		l.resident = int64(m.RSS)
	}
	before := l.cpuTime
	l.cpuTime = math.NaN() // a server whose time is not known must not count as one that hangs
	if t, err := p.Times(); err == nil && t.User+t.System > 0 {
		l.cpuTime = t.User + t.System
	}
	if l.cpuTime != before {
		select {
		case l.computes <- struct{}{}:
		default:
		}
	}
	status, err := p.Status()
	return err == nil && slices.Contains(status, gopsutil.Stop)
}
