package machine

import (
	"context"
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var appleBusy = regexp.MustCompile(`"Device Utilization %"=(\d+)`)

// appleCards returns the graphics of Apple silicon. Ollama uses no graphics in a Mac with an Intel processor.
func (s System) appleCards(ctx context.Context, main cluster.Memory) []card {
	text := s.ask(ctx, "sysctl", "machdep.cpu.brand_string", "iogpu.wired_limit_mb")
	name := after(text, "machdep.cpu.brand_string:")
	if s.Arch != "arm64" && !strings.HasPrefix(name, "Apple") { // under Rosetta, only the name tells
		return nil
	}
	limit := main.Total / 4 * 3 // about what macOS allows by default
	if main.Total <= 32<<30 {
		limit = main.Total / 3 * 2
	}
	if set := numberUpTo(after(text, "iogpu.wired_limit_mb:"), maxCard>>20); set > 0 {
		limit = set << 20
	}
	c := card{id: "apple"}
	c.Maker, c.Name, c.Use, c.Unified, c.BuiltIn = cluster.Apple, name, cluster.Expected, true, true
	c.Memory = cluster.Memory{Total: limit, Free: untold}
	if match := appleBusy.FindStringSubmatch(s.ask(ctx, "ioreg", "-r", "-d", "1", "-w", "0", "-c", "IOAccelerator")); match != nil {
		c.Busy = figure(numberUpTo(match[1], 100), 100)
	}
	return []card{c}
}
