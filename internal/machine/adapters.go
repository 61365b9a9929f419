package machine

import (
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The names of built-in graphics, such as "AMD Radeon(TM) Graphics" and "AMD Radeon 780M", and of Intel's GPUs.
var (
	amdBuiltInName = regexp.MustCompile(`Graphics|Radeon(\(TM\))? \d{3,4}[MS]\b`)
	strixHaloName  = regexp.MustCompile(`\b80[456]0S\b`)
	intelGPUName   = regexp.MustCompile(`Arc.* (A\d{2,3}|B\d{2}|B[5-9]\d{2})M?\b`)
)

// maxSmallVRAM is the most VRAM that is typical of built-in graphics, which mainly use the RAM.
const maxSmallVRAM = 4 << 30

// windowsGPUs reads Windows' display adapters. Windows has no simple way to report how much of their memory is free.
func windowsGPUs(adapters []Adapter) (gpus []gpu) {
	makers := map[string]string{`PCI\VEN_10DE`: cluster.NVIDIA, `PCI\VEN_1002`: cluster.AMD, `PCI\VEN_8086`: cluster.Intel}
	for _, a := range adapters {
		// An adapter of another vendor, such as that of a remote desktop, runs no models.
		vendor, _, _ := strings.Cut(strings.ToUpper(a.ID), "&")
		if makers[vendor] == "" {
			continue
		}

		g := gpu{
			id:    a.ID,
			Maker: makers[vendor],
			Name:  a.Name,
		}
		g.BuiltIn = builtIn(g.Maker, a.Name)

		if a.Memory <= maxVRAM {
			g.Memory = cluster.Memory{Total: int64(a.Memory), Free: unreported}
		}
		if g.BuiltIn && g.Memory.Total <= maxSmallVRAM {
			g.Memory = cluster.Memory{}
			g.Unified = true
		}

		// Of the built-in graphics, Ollama uses only AMD's Strix Halo by default.
		g.Use = cluster.Expected
		if g.BuiltIn && !strixHaloName.MatchString(a.Name) {
			g.Use = cluster.Unused
		}
		gpus = append(gpus, g)
	}
	return gpus
}

// builtIn reports whether an accelerator is integrated in the CPU, judging by its name.
func builtIn(maker, name string) bool {
	switch maker {
	case cluster.AMD:
		return amdBuiltInName.MatchString(name)
	case cluster.Intel:
		return !intelGPUName.MatchString(name)
	case cluster.NVIDIA:
		return nvidiaBuiltInName.MatchString(name)
	}
	return maker == cluster.Apple
}
