package machine

import (
	"cmp"
	"path"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	strixHaloDevice = "0x1586"       // the only built-in graphics of AMD that Ollama uses by itself
	intelBuiltIn    = "0000:00:02.0" // the address of the graphics in every Intel CPU
)

// linuxGPUs lists the accelerators in /sys, also those without a driver.
func (s System) linuxGPUs(main cluster.Memory) (gpus []gpu) {
	if s.text("etc/nv_tegra_release") != "" { // a Jetson
		name := s.text("sys/firmware/devicetree/base/model")
		a := cluster.Accelerator{Maker: cluster.NVIDIA, Name: name, Unified: true, BuiltIn: true, Use: cluster.Expected}
		return []gpu{{a, "tegra"}}
	}
	for _, total := range s.glob("sys/class/drm/card*/device/mem_info_vram_total") {
		gpus = append(gpus, s.amdGPU(path.Dir(total), main))
	}
	amdDriven := len(gpus)
	for _, dir := range s.glob("sys/bus/pci/devices/*") {
		if !strings.HasPrefix(s.text(dir, "class"), "0x03") { // no display controller
			continue
		}
		g := gpu{id: path.Base(dir)}
		g.Use, g.Asleep = cluster.Expected, s.asleep(dir)
		event := s.text(dir, "uevent")
		driver := after(event, "DRIVER=")
		switch s.text(dir, "vendor") {
		case "0x10de":
			g.Maker = cluster.NVIDIA
			if event != "" && driver != "nvidia" {
				g.Use = cluster.Unused
				g.fail(cluster.Reason{Cause: cluster.CauseNoDriver, Text: "the NVIDIA driver is not loaded for this GPU"})
			}
		case "0x1002":
			if amdDriven--; amdDriven >= 0 {
				continue
			}
			g.Maker, g.Use = cluster.AMD, cluster.Unused // its driver is too old for an engine
		case "0x8086":
			g.Maker, g.Name = cluster.Intel, "Intel Arc" // the driver reports VRAM only to programs that open the GPU
			if g.id == intelBuiltIn {
				g.Name, g.BuiltIn, g.Unified, g.Use = "", true, true, cluster.Unused
			}
			s.readHeat(&g, dir)
		default:
			continue
		}
		if driver != "vfio-pci" { // else it belongs to a virtual machine
			gpus = append(gpus, g)
		}
	}
	return gpus
}

// amdGPU reads the files of the driver amdgpu. Built-in graphics have VRAM, which the firmware takes from the RAM before
// Linux counts it, and GTT, which is a part of the RAM. Models go to the larger one.
func (s System) amdGPU(dir string, main cluster.Memory) gpu {
	g := gpu{id: cmp.Or(after(s.text(dir, "uevent"), "PCI_SLOT_NAME="), dir)}
	g.Maker, g.Use, g.Asleep = cluster.AMD, cluster.Expected, s.asleep(dir)
	vram, gtt := s.amdMemory(dir, "vram"), s.amdMemory(dir, "gtt")
	halo := s.text(dir, "device") == strixHaloDevice
	northbridge := len(s.glob(dir, "hwmon/*/in1_label")) > 0 // only integrated graphics report this voltage
	small := vram.Total <= 4<<30 && s.text(dir, "mem_info_vram_vendor") == ""
	g.Memory, g.BuiltIn = vram, halo || northbridge || small
	if g.BuiltIn && gtt.Total > vram.Total {
		g.Memory, g.Unified = gtt, true
	}
	raised := g.Unified && gtt.Total > main.Total/4*3 // the owner has raised the limit to run models
	if g.BuiltIn && !halo && !raised {
		g.Use = cluster.Unused
	}
	if !g.Asleep {
		g.Name, g.Busy = s.text(dir, "product_name"), figure(s.number(dir, "gpu_busy_percent"), 100)
	}
	if halo {
		g.Name = "AMD Strix Halo"
	}
	s.readHeat(&g, dir)
	return g
}

func (s System) amdMemory(dir, kind string) cluster.Memory {
	total := max(0, numberUpTo(s.text(dir, "mem_info_"+kind+"_total"), maxVRAM))
	used := max(0, s.number(dir, "mem_info_"+kind+"_used"))
	return cluster.Memory{Total: total, Free: max(0, total-used)}
}

// readHeat reads a GPU's first temperature sensor, unless that would wake the GPU.
func (s System) readHeat(g *gpu, dir string) {
	sensors := s.glob(dir, "hwmon/*/temp[12]_input")
	if g.Asleep || len(sensors) == 0 {
		return
	}
	if milli := s.number(sensors[0]); milli > 0 {
		g.Heat = figure(milli/1000, maxHeat)
	}
}

func (s System) asleep(dir string) bool { return s.text(dir, "power/runtime_status") == "suspended" }
