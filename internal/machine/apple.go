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
	text := s.ask(ctx, "vm_stat")
	match := applePageSize.FindStringSubmatch(text)
	if match == nil {
		return 0, false
	}
	pageSize := numberUpTo(match[1], 1<<20)
	if pageSize <= 0 {
		return 0, false
	}
	for _, label := range []string{"Pages free:", "Pages purgeable:", "File-backed pages:"} {
		pages := numberUpTo(strings.TrimSuffix(after(text, label), "."), 1<<40)
		if pages < 0 {
			return 0, false
		}
		free += pages * pageSize
	}
	return free, true
}

// appleGPUs returns the graphics of Apple silicon. Ollama uses no graphics in a Mac with an Intel CPU.
func (s System) appleGPUs(ctx context.Context, main cluster.Memory) []gpu {
	text := s.ask(ctx, "sysctl", "machdep.cpu.brand_string", "kern.osproductversion", "iogpu.wired_limit_mb")
	name := after(text, "machdep.cpu.brand_string:")
	if s.Arch != "arm64" && !strings.HasPrefix(name, "Apple") { // under Rosetta, only the name tells
		return nil
	}
	limit := metalLimit(main.Total, after(text, "kern.osproductversion:"))
	if set := numberUpTo(after(text, "iogpu.wired_limit_mb:"), maxVRAM>>20); set > 0 {
		limit = set << 20
	}
	g := gpu{id: "apple"}
	g.Maker, g.Name, g.Use, g.Unified, g.BuiltIn = cluster.Apple, name, cluster.Expected, true, true
	g.Memory = cluster.Memory{Total: limit, Free: unreported}
	if match := appleBusy.FindStringSubmatch(s.ask(ctx, "ioreg", "-r", "-d", "1", "-w", "0", "-c", "IOAccelerator")); match != nil {
		g.Busy = figure(numberUpTo(match[1], 100), 100)
	}
	return []gpu{g}
}

// metalLimit returns how much of the RAM a version of macOS lets the GPU use by default: Metal's recommendedMaxWorkingSetSize, which
// only cgo could read. The shares are those in users' logs. A size between two known ones gets the smaller share.
func metalLimit(ram int64, version string) int64 {
	major, _, _ := strings.Cut(version, ".")
	if numberUpTo(major, 1000) >= 26 {
		for _, step := range []struct{ gib, percent int64 }{{256, 87}, {128, 84}, {64, 81}, {32, 78}, {16, 74}} {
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
