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

// windowsGPUs reads Windows' display adapters. Windows has no simple way to report how much of their memory is free.
func windowsGPUs(adapters []Adapter) (gpus []gpu) {
	makers := map[string]string{`PCI\VEN_10DE`: cluster.NVIDIA, `PCI\VEN_1002`: cluster.AMD, `PCI\VEN_8086`: cluster.Intel}
	for _, a := range adapters {
		vendor, _, _ := strings.Cut(strings.ToUpper(a.ID), "&")
		if makers[vendor] == "" { // such as the adapter of a remote desktop
			continue
		}
		g := gpu{id: a.ID}
		g.Maker, g.Name, g.Use = makers[vendor], a.Name, cluster.Expected
		g.BuiltIn = builtIn(g.Maker, a.Name)
		if a.Memory <= maxVRAM {
			g.Memory = cluster.Memory{Total: int64(a.Memory), Free: unreported}
		}
		if g.BuiltIn && g.Memory.Total <= 4<<30 {
			g.Memory, g.Unified = cluster.Memory{}, true
		}
		if g.BuiltIn && !strixHaloName.MatchString(a.Name) {
			g.Use = cluster.Unused
		}
		gpus = append(gpus, g)
	}
	return gpus
}

// builtIn tells by its name whether an accelerator is integrated in the CPU.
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
