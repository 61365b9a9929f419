package machine

import (
	"context"
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var (
	appleBusy     = regexp.MustCompile(`"Device Utilization %"=(\d+)`)
	applePageSize = regexp.MustCompile(`page size of (\d+) bytes`)
)

// appleFreeMemory returns the bytes of RAM that a Mac can give to a model. Like Ollama, it counts the file cache and purgeable pages
// as free. System.Memory counts inactive pages instead, so it misses the cache of a model file that was just read.
func (s System) appleFreeMemory(ctx context.Context) (free int64, known bool) {
	text := s.runProgram(ctx, "vm_stat")
	match := applePageSize.FindStringSubmatch(text)
	if match == nil {
		return 0, false
	}
	pageSize := numberUpTo(match[1], 1<<20)
	if pageSize <= 0 {
		return 0, false
	}

	for _, label := range []string{"Pages free:", "Pages purgeable:", "File-backed pages:"} {
		count := strings.TrimSuffix(valueAfter(text, label), ".")
		pages := numberUpTo(count, 1<<40)
		if pages < 0 {
			return 0, false
		}
		free += pages * pageSize
	}
	return free, true
}

// appleGPUs returns the graphics of Apple silicon. Ollama uses no graphics in a Mac with an Intel CPU.
func (s System) appleGPUs(ctx context.Context, ram cluster.Memory) []gpu {
	text := s.runProgram(ctx, "sysctl", "machdep.cpu.brand_string", "kern.osproductversion", "iogpu.wired_limit_mb")
	name := valueAfter(text, "machdep.cpu.brand_string:")

	// Under Rosetta the architecture is amd64, and only the CPU's name reveals Apple silicon.
	if s.Arch != "arm64" && !strings.HasPrefix(name, "Apple") {
		return nil
	}

	// The owner can override how much of the RAM the GPU may use.
	limit := metalLimit(ram.Total, valueAfter(text, "kern.osproductversion:"))
	if overrideMiB := numberUpTo(valueAfter(text, "iogpu.wired_limit_mb:"), maxVRAM>>20); overrideMiB > 0 {
		limit = overrideMiB << 20
	}

	g := gpu{
		id:      "apple",
		Maker:   cluster.Apple,
		Name:    name,
		Use:     cluster.Expected,
		Unified: true,
		BuiltIn: true,
		Memory:  cluster.Memory{Total: limit, Free: unreported},
	}

	statistics := s.runProgram(ctx, "ioreg", "-r", "-d", "1", "-w", "0", "-c", "IOAccelerator")
	if match := appleBusy.FindStringSubmatch(statistics); match != nil {
		g.Busy = optionalInt(numberUpTo(match[1], 100), 100)
	}
	return []gpu{g}
}

// metalShares lists how much of the RAM the GPU may use since macOS 26, by the size of the RAM.
var metalShares = []struct{ gib, percent int64 }{
	{gib: 256, percent: 87},
	{gib: 128, percent: 84},
	{gib: 64, percent: 81},
	{gib: 32, percent: 78},
	{gib: 16, percent: 74},
}

// metalLimit returns how much of the RAM a version of macOS lets the GPU use by default: Metal's recommendedMaxWorkingSetSize, which
// only cgo could read. The shares are those in users' logs. A size between two known ones gets the smaller share.
func metalLimit(ram int64, version string) int64 {
	major, _, _ := strings.Cut(version, ".")
	if numberUpTo(major, 1000) >= 26 {
		for _, step := range metalShares {
			if ram >= step.gib<<30 {
				return ram / 100 * step.percent
			}
		}
	}

	if ram <= 32<<30 {
		return ram / 3 * 2
	}
	return ram / 4 * 3
}
