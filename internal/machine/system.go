package machine

import (
	"context"
	"io/fs"
	"math"
	"os"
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

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// System has the calls to the operating system. They return raw values and decide nothing, so a test can simulate any system.
type System struct {
	// OS and Arch are as Go names them.
	OS, Arch string
	// Root is the root of the file system, for Linux's /sys, /proc and /etc.
	Root fs.FS
	// Output runs a program and returns its standard output, also if it fails.
	Output func(ctx context.Context, name string, args ...string) ([]byte, error)
	// Memory returns the RAM; zero if the system does not tell it.
	Memory func(context.Context) cluster.Memory
	// DiskFree returns the free bytes on the disk of a folder; 0 if the system does not tell them.
	DiskFree func(ctx context.Context, folder string) int64
	// Load returns the load averages; zero if the system does not tell them.
	Load func(context.Context) cluster.Load
	// Temperatures reads the sensors.
	Temperatures func(context.Context) ([]sensors.TemperatureStat, error)
	// Adapters and Power are nil on other systems than Windows.
	Adapters func() []Adapter
	Power    func() PowerStatus

	recorded map[string]string // if not nil, it gets the files that are read or listed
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
		OS: runtime.GOOS, Arch: runtime.GOARCH, Root: os.DirFS("/"), Output: output,
		Memory: mainMemory, DiskFree: diskFree, Load: loadAverages, Temperatures: sensors.TemperaturesWithContext,
	})
}

func output(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, findProgram(name), args...)
	cmd.WaitDelay = time.Second // a child process may keep the output open
	return bounded.Output(cmd)
}

// findProgram also looks where NVIDIA's drivers put their program, because a service has a short PATH.
func findProgram(name string) string {
	for _, folder := range programFolders() {
		if found, err := exec.LookPath(folder + name); err == nil {
			return found
		}
	}
	return name
}

func mainMemory(ctx context.Context) cluster.Memory {
	v, err := mem.VirtualMemoryWithContext(ctx)
	if err != nil {
		return cluster.Memory{}
	}
	return cluster.Memory{Total: int64(v.Total), Free: int64(v.Available)}
}

func diskFree(ctx context.Context, folder string) int64 {
	usage, err := disk.UsageWithContext(ctx, folder)
	if err != nil {
		return 0
	}
	return max(int64(usage.Free), 1)
}

func loadAverages(ctx context.Context) cluster.Load {
	l, err := load.AvgWithContext(ctx)
	if err != nil {
		return cluster.Load{}
	}
	return cluster.Load{One: l.Load1, Five: l.Load5}
}

// ask runs a quick program and returns its output; "" if it prints nothing in time.
func (s System) ask(ctx context.Context, name string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	text, _ := s.Output(ctx, name, args...) // sysctl fails for one unknown name, and still prints the others
	return string(text)
}

// text returns the content of a small file; "" if there is none.
func (s System) text(elem ...string) string {
	file, err := s.Root.Open(path.Join(elem...))
	if err != nil {
		return ""
	}
	defer file.Close()
	data, _ := bounded.ReadAll(file, 64<<10) // nil: the device does not tell
	if s.recorded != nil {
		s.recorded[path.Join(elem...)] = string(data)
	}
	return strings.Trim(string(data), " \n\x00")
}

// number returns the number in a file; -1 if there is none.
func (s System) number(elem ...string) int64 { return numberUpTo(s.text(elem...), math.MaxInt64) }

// glob returns the paths that match a pattern.
func (s System) glob(elem ...string) []string {
	paths, _ := fs.Glob(s.Root, path.Join(elem...)) // the only error is a malformed pattern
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

// figure returns nil for a number that is not from 0 to limit.
func figure(n, limit int64) *int {
	if n < 0 || n > limit {
		return nil
	}
	return new(int(n))
}

// after returns the rest of the first line that begins with prefix.
func after(text, prefix string) string {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}
