package clustertest

import (
	"context"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
	"github.com/ollamamax/ollamamax/internal/promptcache"
)

// GPU gives a node 32 GiB of RAM and an NVIDIA GPU of so many GiB, whose free VRAM follows the engine. See enginetest.GPU.
func GPU(gib int64) Option {
	return func(s *Setup) {
		s.Engine.Truncates = true
		s.Engine.GPU = &enginetest.GPU{VRAM: gib << 30, RAM: 28 << 30}

		report := func(context.Context) (string, error) {
			totalMiB := gib << 10
			freeMiB := s.engine.FreeVRAM() >> 20
			return fmt.Sprintf("GPU-1, NVIDIA GeForce RTX 3060, %d, %d, 0, 33\n", totalMiB, freeMiB), nil
		}
		computer := machinetest.New(s.Config.Node.Name, "linux", "amd64", 32).Disk(500)
		s.Machine = computer.PCI("0000:01:00.0", "0x10de", "nvidia").Install("nvidia-smi", report).System()
	}
}

// Mac makes a node a Mac whose GPU may use so many GiB, which are two thirds of its RAM. Its free RAM follows the engine.
func Mac(gib int64) Option {
	return func(s *Setup) {
		s.Engine.Truncates = true
		s.Engine.GPU = &enginetest.GPU{VRAM: gib << 30, RAM: gib << 29, Timed: true, Unified: true}

		vmStat := func(context.Context) (string, error) {
			const pageSize = 16384
			const systemRAM = 3 << 30
			free := s.engine.FreeVRAM() + gib<<29 - systemRAM
			const format = "(page size of %d bytes)\nPages free: %d.\nPages purgeable: 0.\nFile-backed pages: 0.\n"
			return fmt.Sprintf(format, pageSize, free/pageSize), nil
		}
		sysctl := machinetest.Prints(fmt.Sprintf("machdep.cpu.brand_string: Apple M4\niogpu.wired_limit_mb: %d\n", gib<<10), nil)
		computer := machinetest.New(s.Config.Node.Name, "darwin", "arm64", gib*3/2).Disk(500)
		s.Machine = computer.Install("sysctl", sysctl).Install("vm_stat", vmStat).System()
	}
}

// findRunner lets a node with a GPU and prompt_cache.folder save its KV caches.
func (n *Node) findRunner(model, folder string) (promptcache.Runner, error) {
	return n.Engine.Runner(model, folder)
}
