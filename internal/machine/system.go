package machine

import (
	"context"
	"io/fs"
	"math"
	"os/exec"
	"path"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/disk"
	"github.com/shirou/gopsutil/v4/load"
	"github.com/shirou/gopsutil/v4/mem"
	"github.com/shirou/gopsutil/v4/sensors"
	"golang.org/x/sys/cpu"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/process"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// maxFileSize is the size, in bytes, of the largest file that is read from /sys, /proc or /etc.
const maxFileSize = 64 << 10

// System has the calls to the operating system. They return raw values and decide nothing, so a test can simulate any system.
type System struct {
	// OS and Arch are as Go names them.
	OS, Arch string
	// AMX says that the CPU has Intel's Advanced Matrix Extensions.
	AMX bool
	// Root is the root of the file system, for Linux's /sys, /proc and /etc.
	Root fs.FS
	// Output runs a program and returns its standard output, also if it fails.
	Output func(ctx context.Context, name string, args ...string) ([]byte, error)
	// Memory returns the RAM, or zero if the system does not report it.
	Memory func(context.Context) cluster.Memory
	// DiskFree returns the free bytes on the disk of a folder, or 0 if the system does not report them.
	DiskFree func(ctx context.Context, folder string) int64
	// Load returns the load averages, or zero if the system does not report them.
	Load func(context.Context) cluster.Load
	// Temperatures reads the sensors.
	Temperatures func(context.Context) ([]sensors.TemperatureStat, error)
	// Adapters and Power are nil on other systems than Windows.
	Adapters func() []Adapter
	Power    func() PowerStatus
	// WatchFolder calls changed with the relative path of each file that changes anywhere in a folder, until ctx ends or the watch fails.
	// The path is "" if anything may have changed, as when the watch has begun. It is nil on other systems than Windows.
	WatchFolder func(ctx context.Context, folder string, changed func(path string)) error

	recorded map[string]string // if not nil, collects the files that are read or listed, for Meter.Record
}

// Adapter is a display adapter as Windows lists it.
type Adapter struct {
	ID     string `json:"ID"` // such as PCI\VEN_10DE&DEV_2684&SUBSYS_88E21043&REV_A1\4&2283F625&0&0019
	Name   string `json:"Name"`
	Memory uint64 `json:"Memory"` // bytes of its own; 0 when unknown
}

// PowerStatus has two fields of Windows' SYSTEM_POWER_STATUS.
type PowerStatus struct {
	ACLineStatus byte `json:"ACLineStatus"` // 0: offline; 1: online; 255: unknown
	BatteryFlag  byte `json:"BatteryFlag"`  // 128: no battery; 255: unknown
}

// ThisSystem returns the system on which this program runs.
func ThisSystem() System {
	return withWindows(System{
		OS:           runtime.GOOS,
		Arch:         runtime.GOARCH,
		AMX:          cpu.X86.HasAMXInt8,
		Root:         sharedfile.DirFS("/"),
		Output:       output,
		Memory:       systemRAM,
		DiskFree:     diskFree,
		Load:         loadAverages,
		Temperatures: temperatures,
	})
}

func output(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := process.Background(exec.CommandContext(ctx, findProgram(name), args...))
	// Without this limit, a child process that keeps the output open would block the call.
	cmd.WaitDelay = time.Second
	return bounded.Output(cmd)
}

// findProgram returns the path of a program, or its name if it is not found. Besides the PATH, which is short for a service, it searches
// the folders of NVIDIA's drivers.
func findProgram(name string) string {
	for _, folder := range programFolders() {
		if found, err := exec.LookPath(folder + name); err == nil {
			return found
		}
	}
	return name
}

func systemRAM(ctx context.Context) cluster.Memory {
	v, err := mem.VirtualMemoryWithContext(ctx)
	if err != nil {
		return cluster.Memory{}
	}
	return cluster.Memory{Total: int64(v.Total), Free: int64(v.Available)}
}

// temperatures reads the sensors on Linux. macOS and Windows report no critical temperatures, without which the values are of no use.
func temperatures(ctx context.Context) ([]sensors.TemperatureStat, error) {
	if runtime.GOOS != "linux" {
		return nil, nil
	}
	return sensors.TemperaturesWithContext(ctx)
}

func diskFree(ctx context.Context, folder string) int64 {
	usage, err := disk.UsageWithContext(ctx, folder)
	if err != nil {
		return 0
	}
	// A full disk has one byte free, because 0 means unknown.
	return max(int64(usage.Free), 1)
}

func loadAverages(ctx context.Context) cluster.Load {
	l, err := load.AvgWithContext(ctx)
	if err != nil {
		return cluster.Load{}
	}
	return cluster.Load{One: l.Load1, Five: l.Load5}
}

// runProgram runs a quick program and returns its output, or "" if it prints nothing in time.
func (s System) runProgram(ctx context.Context, name string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()

	// The error is ignored, because sysctl fails for one unknown name, and still prints the others.
	text, _ := s.Output(ctx, name, args...)
	return string(text)
}

// readText returns the trimmed content of a small file, or "" if it cannot be read. The arguments are joined into its path.
func (s System) readText(elem ...string) string {
	file, err := s.Root.Open(path.Join(elem...))
	if err != nil {
		return ""
	}
	defer file.Close()

	// The read fails if the device does not provide the value.
	data, _ := bounded.ReadAll(file, maxFileSize)
	if s.recorded != nil {
		s.recorded[path.Join(elem...)] = string(data)
	}
	return strings.Trim(string(data), " \n\x00")
}

// readNumber returns the number in a file, or -1 if there is none.
func (s System) readNumber(elem ...string) int64 {
	return numberUpTo(s.readText(elem...), math.MaxInt64)
}

// glob returns the paths that match a pattern.
func (s System) glob(elem ...string) []string {
	// Glob fails only for a malformed pattern.
	paths, _ := fs.Glob(s.Root, path.Join(elem...))
	for _, found := range paths {
		if _, known := s.recorded[found]; !known && s.recorded != nil {
			s.recorded[found] = ""
		}
	}
	return paths
}

// numberUpTo parses a number; it returns -1 unless the text is an integer from 0 to limit.
func numberUpTo(text string, limit int64) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil || n < 0 || n > limit {
		return -1
	}
	return n
}

// optionalInt returns a pointer to n if n is from 0 to limit. Otherwise it returns nil, which means unknown.
func optionalInt(n, limit int64) *int {
	if n < 0 || n > limit {
		return nil
	}
	return new(int(n))
}

// valueAfter returns the rest of the first line that begins with prefix.
func valueAfter(text, prefix string) string {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}
