package machine_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	pretend "github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// twoRadeons has GPUs of 16 and 24 GiB, and a /dev with the given render nodes.
func twoRadeons(renderNodes ...int) *pretend.Computer {
	c := linux(32)
	for i, gib := range []int64{16, 24} {
		address := fmt.Sprintf("0000:0%d:00.0", i+1)
		c.PCI(address, "0x1002", "amdgpu").Write(fmt.Sprintf("sys/class/drm/card%d/device", i),
			"uevent", "DRIVER=amdgpu\nPCI_SLOT_NAME="+address,
			"mem_info_vram_total", gib<<30,
			fmt.Sprintf("drm/renderD%d/dev", 128+i), fmt.Sprint("226:", 128+i))
	}
	for _, number := range renderNodes {
		c.Write("dev/dri", fmt.Sprint("renderD", number), "")
	}
	return c
}

// withOllamas starts an Ollama for each of the numbers of a file system at /dev. The node's own is 0:50.
func withOllamas(c *pretend.Computer, devs ...string) *pretend.Computer {
	mounts := func(dev string) string {
		return "21 1 8:1 /private / rw - ext4 /dev/sda1 rw\n22 21 0:5 / /dev rw - devtmpfs udev rw\n23 22 " + dev + " / /dev rw - tmpfs none rw"
	}
	c.Write("proc/self", "mountinfo", mounts("0:50"))
	for i, dev := range devs {
		c.Write(fmt.Sprint("proc/", 70+i), "comm", "ollama", "cmdline", "ollama\x00serve", "cgroup", "0::/", "mountinfo", mounts(dev))
	}
	return c
}

func TestOnlyTheGPUsThatTheEngineCanOpenCount(t *testing.T) {
	const both, second = "72/40, AMD 16 expected, AMD 24 expected", "56/24, AMD 24 expected"
	geForce := func() *pretend.Computer {
		return linux(32).PCI("0000:01:00.0", "0x10de", "nvidia").Write("proc/driver/nvidia", "version", "NVRM")
	}

	for name, tc := range map[string]struct {
		computer *pretend.Computer
		want     string
	}{
		"no container":                             {withOllamas(twoRadeons(128, 129), "0:50"), both},
		"one container for both":                   {withOllamas(twoRadeons(129), "0:50"), second},
		"a container in which the node starts it":  {twoRadeons(129).OwnEngine(), second},
		"a container without GPUs":                 {twoRadeons().OwnEngine(), "32/0"},
		"a container without the NVIDIA GPU":       {geForce().OwnEngine(), "32/0"},
		"a container with it, but no nvidia-smi":   {geForce().Write("dev", "nvidiactl", "").OwnEngine(), "0/0, NVIDIA 0 expected"},
		"a node under PrivateDevices":              {withOllamas(twoRadeons(), "0:5"), both},
		"an Ollama that is hidden from the node":   {withOllamas(twoRadeons()), both},
		"two Ollamas, of which one is in the open": {withOllamas(twoRadeons(129), "0:5", "0:50"), both},
	} {
		if got := brief(tc.computer.Machine(t.Context())); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}

		data, err := json.Marshal(tc.computer.Meter(t.Context()).Record(t.Context()))
		noError(t, err)
		if replay(t, data); strings.Contains(string(data), "private") {
			t.Errorf("%s: got the recording %s, want no paths of mounts in it", name, data)
		}
	}
}

func TestAGPUThatVanishesWithItsDeviceFileIsReported(t *testing.T) {
	c := twoRadeons(128, 129).OwnEngine()
	c.Machine(t.Context())
	if got := brief(c.LoseGPUs().Machine(t.Context())); strings.Count(got, string(cluster.CauseGPUGone)) != 2 {
		t.Errorf("got %q, want two GPUs that are gone", got)
	}
}

func TestAGPUThatTheContainerNeverHadCannotBeLost(t *testing.T) {
	c := linux(32).PCI("0000:01:00.0", "0x10de", "nvidia").Write("proc/driver/nvidia", "version", "NVRM").OwnEngine()
	c.Machine(t.Context())

	// The host gives its GPU to a virtual machine.
	c.PCI("0000:01:00.0", "0x10de", "vfio-pci")
	if got := brief(c.Machine(t.Context())); strings.Contains(got, string(cluster.CauseGPUGone)) {
		t.Errorf("got %q, want no GPU", got)
	}
}
