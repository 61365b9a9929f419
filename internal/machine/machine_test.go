package machine_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/machine"
	pretend "github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// brief writes the room, all and fast, and each accelerator. Sizes are rounded GiB.
func brief(m cluster.Machine) string {
	gib := func(m cluster.Memory) int64 { return (m.Total + 1<<29) >> 30 }
	parts := []string{fmt.Sprint(gib(m.Room.All), "/", gib(m.Room.Fast), " ", m.Room.Cause)}
	for _, a := range m.Accelerators {
		parts = append(parts, fmt.Sprintln(a.Maker, gib(a.Memory), a.Use, a.Cause))
	}
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return strings.Join(parts, ", ")
}

func model(name string, gib, onGPU int64) cluster.Loaded {
	return cluster.Loaded{Name: name, Size: gib << 30, VRAM: onGPU << 30}
}

func linux(gib int64) *pretend.Computer { return pretend.New("linux", "linux", "amd64", gib) }

func windows(vendor, name string, gib uint64) *pretend.Computer {
	return pretend.New("windows", "windows", "amd64", 32).AddAdapter(`PCI\VEN_`+vendor+`&DEV_0000`, name, gib<<30)
}

func TestEachMachineTellsItsAcceleratorsAndItsRoom(t *testing.T) {
	const gpu = "sys/class/drm/card0/device"
	for _, tc := range []struct {
		computer *pretend.Computer
		want     string
	}{
		{pretend.WindowsPC(), "40/24, NVIDIA 24 expected"},
		{pretend.TwoGPUs(), "80/48, NVIDIA 24 expected, NVIDIA 24 expected"},
		{pretend.GPUBesideRyzen(), "56/24, NVIDIA 24 expected, AMD 16 unused"},
		{pretend.Mac(), "64/48, Apple 48 expected"},
		{pretend.StrixHalo(), "128/96, AMD 96 expected"},
		{pretend.StrixHaloGTT(), "128/120, AMD 120 expected"},
		{pretend.Spark(), "120/120, NVIDIA 120 expected"},
		{pretend.Jetson(), "32/32, NVIDIA 32 expected"},
		{pretend.WindowsLaptop(), "22/6, NVIDIA 6 expected, Intel 16 unused"},
		{pretend.NAS(), "8/0, Intel 32 unused"},
		{pretend.OldServer(), "64/0"},

		{pretend.Mac().Install("sysctl", pretend.Prints("iogpu.wired_limit_mb: 57344\n", nil)), "64/56, Apple 56 expected"},
		{pretend.New("intel-mac", "darwin", "amd64", 16), "16/0"},
		{linux(32).AMD("0x744c", 24<<30, 16<<30), "56/24, AMD 24 expected"},
		{linux(48).AMD("0x15bf", 16<<30, 24<<30).Write(gpu, "hwmon/hwmon4/in1_label", "vddnb"), "48/0, AMD 24 unused"},
		{linux(32).PCI("0000:03:00.0", "0x8086", "xe"), "0/0, Intel 0 expected"},
		{linux(32).PCI("0000:01:00.0", "0x10de", "nouveau"), "32/0, NVIDIA 0 unused no_driver"},
		{linux(32).PCI("0000:01:00.0", "0x10de", "vfio-pci"), "32/0"},
		{linux(32).PCI("0000:01:00.0", "0x10de", "nvidia"), "0/0, NVIDIA 0 expected"}, // nvidia-smi is not installed
		{linux(32).Install("nvidia-smi", pretend.Prints(pretend.RTX4090, nil)), "56/24, NVIDIA 24 expected"},
		{linux(32).Install("nvidia-smi", pretend.Prints("NVIDIA-SMI has failed", pretend.Exit(9))), "32/0"},
		{windows("1002", "AMD Radeon RX 7900 XTX", 24), "56/24, AMD 24 expected"},
		{windows("1002", "AMD Radeon 780M Graphics", 2), "32/0, AMD 32 unused"},
		{windows("1002", "AMD Radeon(TM) 8060S Graphics", 96), "128/96, AMD 96 expected"},
		{windows("8086", "Intel(R) Arc(TM) A770 Graphics", 16), "48/16, Intel 16 expected"},
		{windows("8086", "Intel(R) Arc(TM) 140V GPU (16GB)", 0), "32/0, Intel 32 unused"},
		{linux(64).Write("sys/fs/cgroup", "memory.max", int64(12<<30)), "12/0"},
		{linux(64).Write("sys/fs/cgroup", "memory.max", 256<<20), "64/0"}, // for OllamaMax alone
		{linux(64).Write("sys/fs/cgroup/memory", "memory.limit_in_bytes", int64(6<<30)), "6/0"},
		{linux(64).Write("sys/fs/cgroup/memory", "memory.limit_in_bytes", "9223372036854771712"), "64/0"},
		{pretend.NAS().Write("proc/900", "comm", "ollama", "cmdline", "ollama\x00serve", "cgroup", "0::/"), "32/0, Intel 32 unused"},
		{pretend.TwoGPUs().EngineElsewhere(), "0/0"},
	} {
		if got := brief(tc.computer.Machine(t.Context())); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.computer.Name, got, tc.want)
		}
	}
}

func TestFiguresAreReadAndRounded(t *testing.T) {
	m := pretend.GPUBesideRyzen().Machine(t.Context())
	a := m.Accelerators[0]
	if a.Name != "NVIDIA GeForce RTX 4090" || a.Memory.Free != 23<<30 || *a.Busy != 0 || *a.Heat != 40 || *m.Accelerators[1].Heat != 35 {
		t.Errorf("%+v", m.Accelerators)
	}
	if m.Memory.Total != 32<<30 || !slices.Equal(m.GPUs, []string{"NVIDIA", "AMD"}) || m.OS != "linux" {
		t.Errorf("%+v", m)
	}
	if r := pretend.NAS().Machine(t.Context()).Room; r.All.Free != 7<<30 || r.Container != 8<<30 {
		t.Errorf("a container's cache is not free: %+v", r)
	}
	if r := pretend.Mac().Load(model("m", 10, 10)).Machine(t.Context()).Room; r.Fast.Free != 38<<30 {
		t.Errorf("a Mac with a model: %+v", r)
	}
	for want, c := range map[int]*pretend.Computer{3: pretend.TwoGPUs(), 8: pretend.Mac(), 77: pretend.StrixHalo().Write("sys/class/drm/card0/device", "gpu_busy_percent", 77)} {
		if got, known := c.Meter(t.Context()).Busiest(t.Context()); got != want || !known {
			t.Errorf("%s is %d%% busy", c.Name, got)
		}
	}
}

func TestTheEnginesReportsCountMoreThanTheSystem(t *testing.T) {
	type models = []cluster.Loaded
	for name, tc := range map[string]struct {
		computer *pretend.Computer
		reports  models // one after the other
		want     string
	}{
		"it proves use":            {pretend.GPUBesideRyzen(), models{model("m", 9, 9)}, "56/24, NVIDIA 24 used, AMD 16 unused"},
		"a slip undoes no proof":   {pretend.WindowsPC(), models{model("m", 9, 9), model("m", 0, 0)}, "40/24, NVIDIA 24 used"},
		"it finds no card":         {pretend.WindowsPC(), models{model("m", 0, 0)}, "16/0, NVIDIA 24 unused"},
		"one model off the card":   {pretend.WindowsPC(), models{model("m", 9, 0)}, "40/0, NVIDIA 24 unused"},
		"two models off the card":  {pretend.WindowsPC(), models{model("m", 9, 0), model("n", 2, 0)}, "16/0, NVIDIA 24 unused"},
		"and then one on it":       {pretend.WindowsPC(), models{model("m", 0, 0), model("n", 2, 2)}, "40/24, NVIDIA 24 used"},
		"a game has the card":      {pretend.WindowsPC().FailDriver("GPU-1, A, 24564, 400, 99, 70", nil), models{model("m", 9, 0)}, "40/24, NVIDIA 24 expected"},
		"built-in graphics in use": {linux(32).AMD("0x15bf", 512<<20, 16<<30), models{model("m", 9, 9)}, "32/16, AMD 16 used"},
		"it raises a figure":       {pretend.Mac(), models{model("m", 52, 52)}, "64/52, Apple 52 used"},
		"a hidden card":            {linux(16), models{model("m", 20, 20)}, "0/0, 0 used"},
		"a part on a hidden card":  {linux(16), models{model("m", 30, 2)}, "0/0, 0 used"}, // as with num_gpu
		"more than the container":  {pretend.NAS(), models{model("m", 12, 0)}, "32/0, Intel 32 unused"},
		"only the file's size":     {pretend.OldServer().Hold(cluster.Model{Name: "m", Size: 9<<30 + 1500}), models{model("m", 9, 9)}, "64/0"},
		"a file beyond the card":   {pretend.WindowsLaptop().Hold(cluster.Model{Name: "m", Size: 18 << 30}), models{model("m", 18, 18)}, "22/6, NVIDIA 6 expected, Intel 16 unused"},
		"a file within the card":   {pretend.WindowsPC().Hold(cluster.Model{Name: "m", Size: 18 << 30}), models{model("m", 18, 18)}, "40/24, NVIDIA 24 used"},
		"no card, and no sizes":    {pretend.OldServer(), models{model("m", 0, 0)}, "64/0"},
		"more than exists":         {pretend.WindowsPC(), models{model("m", 500, 500)}, "40/24 overstated, NVIDIA 24 expected"},
		"more than can exist":      {pretend.OldServer(), models{{Size: math.MaxInt64, VRAM: math.MaxInt64}}, "64/0 overstated"},
		"the truth after that":     {pretend.WindowsPC(), models{model("m", 500, 500), model("m", 5, 5)}, "40/24, NVIDIA 24 used"},
	} {
		got := tc.computer.Machine(t.Context())
		for _, report := range tc.reports {
			got = tc.computer.Load(report).Machine(t.Context())
		}
		if brief(got) != tc.want {
			t.Errorf("%s: got %q, want %q", name, brief(got), tc.want)
		}
		last := tc.reports[len(tc.reports)-1:]
		if dropped := tc.computer.Meter(t.Context()).Believed(last)[0].VRAM != last[0].VRAM; dropped != (got.Room.Cause != "") {
			t.Errorf("%s: the model's size is dropped: %v", name, dropped)
		}
	}
}

func TestVRAMOnACPUWithAMXIsBelievedOnlyIfAGPUMayExist(t *testing.T) {
	for name, tc := range map[string]struct {
		computer *pretend.Computer
		want     string
		wantGiB  int64
	}{
		"no GPU":          {linux(64), "64/0", 0},
		"no driver":       {linux(64).PCI("0000:01:00.0", "0x10de", "nouveau"), "64/0, NVIDIA 0 unused no_driver", 0},
		"a GPU":           {pretend.WindowsPC(), "40/24, NVIDIA 24 used", 9},
		"a sidecar's GPU": {linux(64).PCI("0000:01:00.0", "0x10de", "nvidia"), "0/0, NVIDIA 0 used", 9},
		"WSL":             {linux(64).Write("sys/class/misc/dxg", "dev", "10:127"), "0/0, 0 used", 9},
		"a remote engine": {linux(64).EngineElsewhere(), "0/0, 0 used", 9},
	} {
		loaded := []cluster.Loaded{model("m", 9, 9)}
		c := tc.computer.AMX().Load(loaded...)
		if got := brief(c.Machine(t.Context())); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}

		meter := c.Meter(t.Context())
		if got := meter.Believed(loaded)[0].VRAM >> 30; got != tc.wantGiB {
			t.Errorf("%s: got %d GiB in VRAM, want %d", name, got, tc.wantGiB)
		}
		if got := brief(pretend.Replay(name, meter.Record(t.Context())).Machine(t.Context())); got != tc.want {
			t.Errorf("%s: got %q from a recording, want %q", name, got, tc.want)
		}
	}
}

func TestTroubleWithAGPUIsNamed(t *testing.T) {
	says := func(text string, err error) func(*pretend.Computer) *pretend.Computer {
		return func(c *pretend.Computer) *pretend.Computer { return c.FailDriver(text, err) }
	}
	const lost = "Unable to determine the device handle for GPU0000:01:00.0: Unknown Error\n"
	for name, tc := range map[string]struct {
		computer *pretend.Computer
		fault    func(*pretend.Computer) *pretend.Computer
		want     string
	}{
		"NVIDIA's card vanishes":   {pretend.WindowsPC(), (*pretend.Computer).LoseGPUs, "16/0, NVIDIA 24 expected card_gone"},
		"AMD's card vanishes":      {pretend.StrixHalo(), (*pretend.Computer).LoseGPUs, "32/0, AMD 96 expected card_gone"},
		"a laptop's is turned off": {pretend.WindowsLaptop(), (*pretend.Computer).LoseGPUs, "16/0"},
		"one of two vanishes":      {pretend.TwoGPUs(), says(pretend.RTX3090, nil), "56/24, NVIDIA 24 expected, NVIDIA 24 expected card_gone"},
		"one of two fails":         {pretend.TwoGPUs(), says(lost+pretend.RTX3090, pretend.Exit(15)), "56/24, NVIDIA 24 expected, NVIDIA 24 expected driver_fails"},
		"an update":                {pretend.WindowsPC(), (*pretend.Computer).UpdateDriver, "16/0, NVIDIA 24 expected driver_updated"},
		"a reset":                  {pretend.WindowsPC(), says("GPU-1, A, 24564, 24000, [N/A], [GPU requires reset]", nil), "16/0, NVIDIA 24 expected driver_fails"},
		"a hang":                   {pretend.WindowsPC(), says("", context.DeadlineExceeded), "40/24, NVIDIA 24 expected driver_hangs"},
		"nonsense":                 {pretend.WindowsPC(), says("\x1b[2J,,,,,,\xff"+strings.Repeat("x", 9000), nil), "40/24, NVIDIA 24 expected unreadable"},
		"the user is refused":      {pretend.WindowsPC(), says("Failed to initialize NVML: Insufficient Permissions", pretend.Exit(4)), "40/24, NVIDIA 24 expected unreadable"},
		"nothing at all":           {pretend.WindowsPC(), says("", nil), "40/24, NVIDIA 24 expected unreadable"},
		"one line of nonsense":     {pretend.TwoGPUs(), says(pretend.RTX3090+"\nGPU-5b1c, NVI", nil), "80/48, NVIDIA 24 expected, NVIDIA 24 expected unreadable"},
		"an impossible size":       {pretend.WindowsPC(), says("GPU-1, A, 99999999999999, -5, 900, -3", nil), "0/0, NVIDIA 0 expected unreadable"},
		"no figures":               {pretend.WindowsPC(), says("GPU-1, A, [N/A], [N/A], [N/A], [N/A]", nil), "0/0, NVIDIA 0 expected"},
	} {
		tc.computer.Machine(t.Context())
		got := tc.fault(tc.computer).Machine(t.Context())
		if brief(got) != tc.want {
			t.Errorf("%s: got %q, want %q", name, brief(got), tc.want)
		}
		for _, a := range got.Accelerators {
			if (a.Cause == "") != (a.Why == "") || len(a.Why) > 300 || strings.Contains(a.Why, "\x1b") {
				t.Errorf("%s: %q", name, a.Why)
			}
		}
	}
}

// run runs a machine's reader until the test ends, and counts the runs of nvidia-smi.
func run(t *testing.T, c *pretend.Computer, smi pretend.Program) (*machine.Meter, *atomic.Int64) {
	runs := new(atomic.Int64)
	c.Install("nvidia-smi", func(ctx context.Context) (string, error) { runs.Add(1); return smi(ctx) })
	m := c.Meter(t.Context())
	go m.Run(t.Context())
	synctest.Wait()
	return m, runs
}

func TestAHangingDriverDelaysNothingAndIsAskedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, freed := time.Now(), make(chan struct{})
		m, runs := run(t, pretend.WindowsPC().Load(model("m", 9, 9)), func(context.Context) (string, error) { <-freed; return pretend.RTX4090, nil })
		if got := brief(m.Latest()); got != "40/24, NVIDIA 24 used" || time.Since(began) != 0 {
			t.Errorf("after %v: %s", time.Since(began), got)
		}
		time.Sleep(35 * time.Second)
		if got := m.Latest().Accelerators[0].Cause; got != cluster.CauseDriverHangs {
			t.Errorf("the cause is %q", got)
		}
		time.Sleep(10 * time.Minute)
		began = time.Now()
		m.Busiest(t.Context())
		if m.Measure(t.Context()); runs.Load() != 1 || time.Since(began) != 0 {
			t.Errorf("%d runs; callers waited %v", runs.Load(), time.Since(began))
		}
		close(freed)
		synctest.Wait()
		if got := brief(m.Latest()); got != "40/24, NVIDIA 24 used" {
			t.Errorf("after the hang: %s", got)
		}
	})
}

func TestASlowDriverIsNoTrouble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := run(t, pretend.TwoGPUs().Load(model("m", 9, 9)), func(ctx context.Context) (string, error) {
			select {
			case <-time.After(25 * time.Second):
			case <-ctx.Done():
			}
			return pretend.RTX4090 + "\n" + pretend.RTX3090, ctx.Err()
		})
		for range 100 {
			time.Sleep(time.Second)
			if a := m.Latest().Accelerators[0]; a.Cause != "" {
				t.Fatal(a.Why)
			}
		}
	})
}

func TestGPUsAreAskedOnlyAsOftenAsNeeded(t *testing.T) {
	for name, tc := range map[string]struct {
		computer *pretend.Computer
		want     int64
	}{
		"asleep":        {pretend.GPUBesideRyzen().Write("sys/bus/pci/devices/0000:01:00.0", "power/runtime_status", "suspended"), 0},
		"may be asleep": {pretend.WindowsLaptop(), 1},
		"idle":          {pretend.WindowsPC(), 2},
		"with a model":  {pretend.WindowsPC().Load(model("m", 9, 9)), 14},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, runs := run(t, tc.computer, pretend.Prints(pretend.RTX4090, nil))
			if time.Sleep(6*time.Minute + 15*time.Second); runs.Load() != tc.want {
				t.Errorf("%s: %d runs", name, runs.Load())
			}
		})
	}
}

func TestABatteryIsFoundOnEachSystem(t *testing.T) {
	const supplies = "sys/class/power_supply"
	laptop := func() *pretend.Computer {
		return linux(8).Write(supplies, "BAT0/type", "Battery", "BAT0/status", "Discharging")
	}
	for name, tc := range map[string]struct {
		computer        *pretend.Computer
		portable, inUse bool
	}{
		"Linux on battery":   {laptop().Write(supplies, "AC/type", "Mains", "AC/online", 0), true, true},
		"Linux on mains":     {laptop().Write(supplies, "AC/type", "Mains", "AC/online", 1), true, false},
		"a mouse":            {laptop().Write(supplies, "BAT0/scope", "Device"), false, false},
		"a MacBook on mains": {pretend.Mac(), true, false},
		"a MacBook":          {pretend.Mac().Install("pmset", pretend.Prints("Now drawing from 'Battery Power'\n -InternalBattery-0", nil)), true, true},
		"an iMac":            {pretend.Mac().Install("pmset", pretend.Prints("Now drawing from 'AC Power'\n", nil)), false, false},
		"Windows on mains":   {pretend.WindowsLaptop(), true, false},
		"Windows on battery": {pretend.WindowsLaptop().Power(0, 2), true, true},
		"a Windows PC":       {pretend.WindowsPC(), false, false},
		"Windows cannot say": {pretend.WindowsPC().Power(255, 255), false, false},
	} {
		m := tc.computer.Meter(t.Context())
		if portable, inUse := m.Latest().Portable, m.OnBattery(t.Context()); portable != tc.portable || inUse != tc.inUse {
			t.Errorf("%s: portable %v, on battery %v", name, portable, inUse)
		}
	}
}

func TestTheSettingLowersAndRaisesTheRoom(t *testing.T) {
	for _, tc := range []struct {
		computer                 *pretend.Computer
		setting, fast, free, old int64 // GiB
	}{{pretend.StrixHalo(), 12, 12, 12, 12}, {pretend.OldServer(), 100, 0, 92, 64}, {pretend.OldServer().EngineElsewhere(), 40, 0, 31, 40}} {
		got := machine.WithMemorySetting(tc.computer.Machine(t.Context()), tc.setting<<30, []cluster.Loaded{model("m", 9, 0)})
		want := cluster.Memory{Total: tc.setting << 30, Free: tc.free << 30}
		if got.Room.All != want || got.Room.Fast.Total != tc.fast<<30 || got.Memory.Total != tc.old<<30 {
			t.Errorf("%s: %+v, %+v", tc.computer.Name, got.Room, got.Memory)
		}
	}
}

func TestTheDevicesOfLlamaCppAreRead(t *testing.T) {
	got := machine.ParseDevices("Available devices:\r\n  BLAS: OpenBLAS (0 MiB, 0 MiB free)\r\n" +
		"  CUDA0: NVIDIA GeForce RTX 3060 (Ti) (8192 MiB, 9000 MiB free)\r\n  Vulkan1: AMD Radeon Graphics (RADV RAPHAEL) (2048 MiB, 1024 MiB free)\n" +
		"  CUDA2: x (99999999999999999 MiB, 1 MiB free)\n  RPC0: 127.0.0.1:5 (900 MiB, 900 MiB free)\n  CPU: AMD EPYC (24105 MiB, 24105 MiB free)")
	want := []machine.Device{
		{Name: "CUDA0", Description: "NVIDIA GeForce RTX 3060 (Ti)", Maker: cluster.NVIDIA, Memory: cluster.Memory{Total: 8 << 30, Free: 8 << 30}},
		{Name: "Vulkan1", Description: "AMD Radeon Graphics (RADV RAPHAEL)", Maker: cluster.AMD, BuiltIn: true, Memory: cluster.Memory{Total: 2 << 30, Free: 1 << 30}},
	}
	if !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
}

func TestThisSystemTellsItsMemoryAndDisk(t *testing.T) {
	got := machine.New(t.Context(), machine.Deps{
		System: machine.ThisSystem(), DataDir: t.TempDir(),
		Engine: func() machine.Engine { return machine.Engine{} }, ModelsDiskFree: func(context.Context) int64 { return 0 },
	}).Latest()
	if got.Memory.Total == 0 || got.DiskFree == 0 {
		t.Errorf("%+v", got)
	}
}

// A container can lose its access to the driver, while the engine beside it still has the GPU.
func TestALaterLoadOnTheGPUCountsMoreThanAFailingProgram(t *testing.T) {
	const fails, works = "32/0, NVIDIA 24 used driver_fails, AMD 16 unused", "56/24, NVIDIA 24 used unreadable, AMD 16 unused"
	c := pretend.GPUBesideRyzen().Load(model("m", 9, 9))
	c.Machine(t.Context())
	c.FailDriver("Failed to initialize NVML: Unknown Error", pretend.Exit(255))
	for i, step := range []struct {
		loaded []cluster.Loaded
		want   string
	}{
		{[]cluster.Loaded{model("m", 9, 9)}, fails},
		{[]cluster.Loaded{model("m", 9, 9)}, fails},
		{[]cluster.Loaded{model("n", 20, 20)}, works},
		{nil, works},
		{[]cluster.Loaded{model("n", 20, 0)}, fails},
	} {
		if got := brief(c.Load(step.loaded...).Machine(t.Context())); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}
