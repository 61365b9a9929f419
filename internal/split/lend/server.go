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
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Folder is the folder in the data directory that has a record of each server.
const Folder = "lent"

// EndOrphans ends the servers that a crashed node left behind.
func EndOrphans(dataDir string, log *slog.Logger) error {
	records, err := sharedfile.Glob(filepath.Join(dataDir, Folder), "*.json")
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

	// Glob cannot fail, because the pattern is well-formed.
	if found, _ := sharedfile.Glob("/usr/libexec", "*/llama/bin/"+name); len(found) > 0 {
		return found[0]
	}
	return ""
}

// errStartFailed says that the server has ended before it listened, perhaps because another program took its port.
var errStartFailed = errors.New("ggml-rpc-server failed to start")

// start starts a server for a loan and waits until it listens.
func (l *Lender) start(ctx context.Context, loan *loan) (*process.Process, error) {
	const maxAttempts = 3
	for attempt := 1; ; attempt++ {
		server, err := l.startOnce(ctx, loan)
		if attempt == maxAttempts || !errors.Is(err, errStartFailed) {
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
	folder := filepath.Join(l.deps.DataDir, Folder)
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}

	cmd := exec.Command(program, "--host", host, "--port", port, "--threads", l.threads(ctx))
	// Without --device, the server uses all GPUs and nothing else.
	if len(loan.shares) > 0 {
		cmd.Args = append(cmd.Args, "--device", loan.deviceList())
	}
	// Without this, threads wait in busy loops. Beside an engine that also computes, that is many times slower.
	cmd.Env = append(slices.Clone(l.deps.Environ), "OMP_WAIT_POLICY=passive")
	if weights := l.weightsFolder(loan.group); l.prepareCache(ctx, weights, loan.bytes) {
		cmd.Args = append(cmd.Args, "--cache")
		cmd.Env = append(cmd.Env, "LLAMA_CACHE="+weights)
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
	if err := awaitListening(ctx, server, addr); err != nil {
		server.Stop()
		return nil, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	loan.addr = addr
	loan.pid = server.PID
	return server, nil
}

// prepareCache makes a folder ready to cache so many bytes of weights, and reports whether it has succeeded. Without the cache, the
// next load only takes longer.
func (l *Lender) prepareCache(ctx context.Context, folder string, bytes int64) bool {
	if bytes <= 0 || !l.deps.Room(bytes) {
		return false
	}
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return false
	}
	return deleteDamagedWeights(ctx, folder) == nil
}

// deviceList returns the value of the server's flag --device.
func (l *loan) deviceList() string {
	var names []string
	for _, s := range l.shares {
		names = append(names, s.device)
	}
	return strings.Join(names, ",")
}

// weightsFolder returns the folder where the servers of a group, which is one split model, cache its weights.
func (l *Lender) weightsFolder(group string) string {
	return filepath.Join(l.deps.DataDir, Folder, "weights", fmt.Sprintf("%x", sha256.Sum256([]byte(group))))
}

// deleteOldWeights deletes the weights of groups that have had no loan for a while.
func (l *Lender) deleteOldWeights(now time.Time) error {
	l.mu.Lock()
	used := map[string]bool{}
	for group := range l.loans {
		used[l.weightsFolder(group)] = true
	}
	l.mu.Unlock()

	parent := filepath.Dir(l.weightsFolder(""))
	folders, err := sharedfile.Glob(parent, "*")
	for _, folder := range folders {
		// A folder's modification time records when it was last in use.
		info, statErr := os.Stat(folder)
		switch {
		case statErr != nil:
			err = errors.Join(err, statErr)
		case used[folder]:
			err = errors.Join(err, os.Chtimes(folder, now, now))
		case now.Sub(info.ModTime()) > keepWeights:
			err = errors.Join(err, sharedfile.RemoveAll(folder))
		}
	}
	return err
}

// threads returns the number of threads for a server: the owner's LLAMA_ARG_THREADS if that is set, or else one for each core.
func (l *Lender) threads(ctx context.Context) string {
	// If a variable is repeated, its last value counts.
	for _, setting := range slices.Backward(l.deps.Environ) {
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

// awaitListening waits until a server accepts connections.
func awaitListening(ctx context.Context, server *process.Process, addr string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, errors.New("ggml-rpc-server did not start listening"))
	defer cancel()

	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn.Close()
		}
		select {
		case <-server.Ended:
			return fmt.Errorf("%w: %w", errStartFailed, server.Err)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(dialEvery):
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
	var scannedAt time.Time
	var wasLending bool
	var lastLogged string
	ticker := periodic.NewTicker(ctx, checkEvery)
	defer ticker.Stop()

	for {
		// An owner who has just begun to lend expects to see the effect at once.
		isLending := l.deps.Memory() > 0
		justEnabled := isLending && !wasLending
		wasLending = isLending
		if now := time.Now(); now.Sub(scannedAt) >= rescanEvery || justEnabled {
			scannedAt = now
			err := errors.Join(l.detectProgram(ctx), l.deleteOldWeights(now))
			if err != nil && err.Error() != lastLogged && ctx.Err() == nil {
				lastLogged = err.Error()
				l.deps.Log.Warn("this node cannot lend memory", "why", err)
			}
		}

		if !ticker.Wait(ctx) {
			return
		}
		l.checkLoans()
		l.updateRoom(ctx)
	}
}

// detectProgram finds out the GPUs and the version of ggml-rpc-server, if they are unknown and there is memory to lend.
func (l *Lender) detectProgram(ctx context.Context) error {
	if l.deps.Memory() == 0 {
		return nil
	}

	// Asking for the GPUs refreshes l.devices.
	l.GPUs(ctx)
	l.mu.Lock()
	versionKnown := l.version != ""
	shares := l.devices.divide(request{})
	l.mu.Unlock()
	if versionKnown {
		return nil
	}

	// The server prints its version when it starts, so start one for an empty loan.
	server, err := l.start(ctx, &loan{shares: shares})
	if err == nil {
		server.Stop()
	}
	return err
}

// tolerance is how far servers may exceed the lent memory: a borrower only estimates what its model needs.
const tolerance = 1.1

// checkLoans ends each loan whose borrower is no longer the head node of its model, or whose server somebody has suspended. If the
// servers together use more than the owner lends, it also ends the one that exceeds its loan the most.
func (l *Lender) checkLoans() {
	l.mu.Lock()
	defer l.mu.Unlock()

	var used int64
	var worst *loan
	for _, loan := range l.loans {
		if err := l.deps.CheckHead(loan.head, loan.group); err != nil {
			loan.end(err)
		}
		if loan.pid != 0 {
			suspended := loan.measure()
			if suspended {
				loan.end(errors.New("its ggml-rpc-server was suspended"))
			}
		}

		used += loan.used()
		if worst == nil || loan.used()-loan.bytes > worst.used()-worst.bytes {
			worst = loan
		}
	}

	if total := l.deps.Memory(); float64(used) > tolerance*float64(total) {
		worst.end(fmt.Errorf("it uses %s and requested %s, but this node lends %s in total",
			cluster.FormatMemory(worst.used()), cluster.FormatMemory(worst.bytes), cluster.FormatMemory(total)))
	}
}

// measure records the server's RAM and CPU time. It reports whether somebody has suspended the server, which then does not resume by
// itself.
func (l *loan) measure() (suspended bool) {
	p, err := gopsutil.NewProcess(int32(l.pid))
	if err != nil {
		// The server has already ended.
		return false
	}
	if m, err := p.MemoryInfo(); err == nil {
		l.resident = int64(m.RSS)
	}

	// A change in CPU time shows that the server computes. An unknown time is stored as NaN, which differs from every value, so that
	// such a server never seems to hang.
	before := l.cpuTime
	l.cpuTime = math.NaN()
	if t, err := p.Times(); err == nil && t.User+t.System > 0 {
		l.cpuTime = t.User + t.System
	}
	if l.cpuTime != before {
		periodic.Wake(l.computes)
	}

	status, err := p.Status()
	return err == nil && slices.Contains(status, gopsutil.Stop)
}
