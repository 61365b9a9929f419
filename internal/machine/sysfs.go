package machine

import (
	"cmp"
	"path"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	strixHaloDevice = "0x1586"       // the only built-in graphics of AMD that Ollama uses by default
	intelBuiltIn    = "0000:00:02.0" // the address of the graphics in every Intel CPU

	// These are PCI's ids for the class of display controllers, and for vendors.
	displayClass = "0x03"
	vendorNVIDIA = "0x10de"
	vendorAMD    = "0x1002"
	vendorIntel  = "0x8086"
)

// linuxGPUs lists the accelerators in /sys, also those without a driver.
func (s System) linuxGPUs(ram cluster.Memory) (gpus []gpu) {
	isJetson := s.readText("etc/nv_tegra_release") != ""
	if isJetson {
		name := s.readText("sys/firmware/devicetree/base/model")
		a := cluster.Accelerator{Maker: cluster.NVIDIA, Name: name, Unified: true, BuiltIn: true, Use: cluster.Expected}
		return []gpu{{Accelerator: a, id: "tegra"}}
	}

	// The driver amdgpu describes its GPUs in detail. They appear again on the PCI bus, where as many of AMD's GPUs are skipped.
	for _, file := range s.glob("sys/class/drm/card*/device/mem_info_vram_total") {
		gpus = append(gpus, s.amdGPU(path.Dir(file), ram))
	}
	amdToSkip := len(gpus)

	for _, dir := range s.glob("sys/bus/pci/devices/*") {
		if !strings.HasPrefix(s.readText(dir, "class"), displayClass) {
			continue
		}

		g := gpu{
			id:     path.Base(dir),
			Use:    cluster.Expected,
			Asleep: s.asleep(dir),
			device: s.renderNode(dir),
		}
		uevent := s.readText(dir, "uevent")
		driver := valueAfter(uevent, "DRIVER=")

		switch s.readText(dir, "vendor") {
		case vendorNVIDIA:
			g.Maker = cluster.NVIDIA
			g.device = s.nvidiaDevice()
			if uevent != "" && driver != "nvidia" {
				g.Use = cluster.Unused
				g.fail(cluster.Reason{Cause: cluster.CauseNoDriver, Text: "the NVIDIA driver is not loaded for this GPU"})
			}
		case vendorAMD:
			if amdToSkip > 0 {
				amdToSkip--
				continue
			}
			// A GPU that amdgpu does not describe has a driver that is too old for an engine.
			g.Maker = cluster.AMD
			g.Use = cluster.Unused
		case vendorIntel:
			// The VRAM stays unknown, because the driver reports it only to programs that open the GPU.
			g.Maker = cluster.Intel
			if g.id == intelBuiltIn {
				g.BuiltIn = true
				g.Unified = true
				g.Use = cluster.Unused
			} else {
				g.Name = "Intel Arc"
			}
			s.readHeat(&g, dir)
		default:
			continue
		}

		belongsToVM := driver == "vfio-pci"
		if !belongsToVM {
			gpus = append(gpus, g)
		}
	}
	return gpus
}

// amdGPU describes a GPU from the files of the driver amdgpu.
func (s System) amdGPU(dir string, ram cluster.Memory) gpu {
	pciAddress := valueAfter(s.readText(dir, "uevent"), "PCI_SLOT_NAME=")
	g := gpu{
		id:     cmp.Or(pciAddress, dir),
		Maker:  cluster.AMD,
		Asleep: s.asleep(dir),
		device: s.renderNode(dir),
	}
	vram := s.amdMemory(dir, "vram")
	gtt := s.amdMemory(dir, "gtt")

	// Each of these signs shows that the graphics are built into the CPU.
	isStrixHalo := s.readText(dir, "device") == strixHaloDevice
	hasNorthbridgeVoltage := len(s.glob(dir, "hwmon/*/in1_label")) > 0
	hasSmallUnbrandedVRAM := vram.Total <= maxSmallVRAM && s.readText(dir, "mem_info_vram_vendor") == ""
	g.BuiltIn = isStrixHalo || hasNorthbridgeVoltage || hasSmallUnbrandedVRAM

	// Built-in graphics have VRAM, which the firmware takes from the RAM before Linux counts it, and GTT, which is a part of the RAM.
	// Models go to the larger one.
	g.Memory = vram
	if g.BuiltIn && gtt.Total > vram.Total {
		g.Memory = gtt
		g.Unified = true
	}

	// Built-in graphics other than Strix Halo count only if the owner has raised the limit of the GTT to run models.
	gttRaised := g.Unified && gtt.Total > ram.Total/4*3
	g.Use = cluster.Expected
	if g.BuiltIn && !isStrixHalo && !gttRaised {
		g.Use = cluster.Unused
	}

	if !g.Asleep {
		g.Name = s.readText(dir, "product_name")
		g.Busy = optionalInt(s.readNumber(dir, "gpu_busy_percent"), 100)
	}
	if isStrixHalo {
		g.Name = "AMD Strix Halo"
	}
	s.readHeat(&g, dir)
	return g
}

// amdMemory reads a GPU's memory of the kind "vram" or "gtt". A figure that cannot be read counts as 0.
func (s System) amdMemory(dir, kind string) cluster.Memory {
	total := max(0, numberUpTo(s.readText(dir, "mem_info_"+kind+"_total"), maxVRAM))
	used := max(0, s.readNumber(dir, "mem_info_"+kind+"_used"))
	return cluster.Memory{Total: total, Free: max(0, total-used)}
}

// readHeat reads a GPU's first temperature sensor, unless that would wake the GPU.
func (s System) readHeat(g *gpu, dir string) {
	sensors := s.glob(dir, "hwmon/*/temp[12]_input")
	if g.Asleep || len(sensors) == 0 {
		return
	}

	if millidegrees := s.readNumber(sensors[0]); millidegrees > 0 {
		g.Heat = optionalInt(millidegrees/1000, maxHeat)
	}
}

// renderNode returns the device file of the GPU in a folder of /sys, or "" if its driver has none.
func (s System) renderNode(dir string) string {
	nodes := s.glob(dir, "drm/renderD*")
	if len(nodes) == 0 {
		return ""
	}
	return "dev/dri/" + path.Base(nodes[0])
}

// nvidiaDevice returns the device file that all of NVIDIA's GPUs need, or "" without their driver. A
// container that has it may get only some of the GPUs, and nvidia-smi then lists only those.
func (s System) nvidiaDevice() string {
	if len(s.glob("proc/driver/nvidia/version")) == 0 {
		return ""
	}
	return "dev/nvidiactl"
}

func (s System) asleep(dir string) bool {
	return s.readText(dir, "power/runtime_status") == "suspended"
}
