// Package machinetest simulates the machines that users have. It feeds the real machine.Meter each machine's files and
// program outputs, in their real formats.
//
// Start reading at Nine.
package machinetest

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os/exec"
	"strings"
	"sync"
	"testing/fstest"

	"github.com/shirou/gopsutil/v4/sensors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/machine"
)

// These are exit statuses of nvidia-smi.
const (
	exitNoDevices       = Exit(6)
	exitVersionMismatch = Exit(18)
)

// These are values of Windows' power status.
const (
	onMains     = 1
	batteryHigh = 1
	noBattery   = 128
)

// Computer is a simulated machine with an Ollama. Its methods are safe for concurrent use.
// Those that change the machine return it, so that calls can be chained.
type Computer struct {
	Name string

	mu       sync.Mutex
	os, arch string
	amx      bool
	memory   cluster.Memory
	diskFree int64
	files    fstest.MapFS // replaced at each change
	programs map[string]Program
	adapters []machine.Adapter
	power    machine.PowerStatus
	engine   machine.Engine
	meter    *machine.Meter
}

// Program is a simulated program.
type Program func(context.Context) (string, error)

// Exit is the error of a program that ends with this status.
type Exit = machine.Exit

// Prints returns a program that prints a text and ends with err.
func Prints(text string, err error) Program {
	return func(context.Context) (string, error) { return text, err }
}

// New returns a machine without accelerators. Seven eighths of its RAM are free.
func New(name, os, arch string, gib int64) *Computer {
	ram := gib << 30
	return &Computer{
		Name:     name,
		os:       os,
		arch:     arch,
		memory:   cluster.Memory{Total: ram, Free: ram / 8 * 7},
		files:    fstest.MapFS{},
		programs: map[string]Program{},
		power:    machine.PowerStatus{ACLineStatus: onMains, BatteryFlag: noBattery},
		engine:   machine.Engine{Engine: cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama)}},
	}
}

// Machine measures the machine with its Meter, which remembers earlier measurements.
func (c *Computer) Machine(ctx context.Context) cluster.Machine {
	return c.Meter(ctx).Measure(ctx)
}

// System returns the machine's operating system. It is idle, and has no temperature sensors.
func (c *Computer) System() machine.System {
	return machine.System{
		OS:           c.os,
		Arch:         c.arch,
		AMX:          c.amx,
		Root:         root{c},
		Output:       c.output,
		Memory:       func(context.Context) cluster.Memory { return c.memory },
		DiskFree:     func(context.Context, string) int64 { return get(c, &c.diskFree) },
		Load:         func(context.Context) cluster.Load { return cluster.Load{} },
		Temperatures: func(context.Context) ([]sensors.TemperatureStat, error) { return nil, nil },
		Adapters:     func() []machine.Adapter { return get(c, &c.adapters) },
		Power:        func() machine.PowerStatus { return get(c, &c.power) },
	}
}

// Disk sets the free space of the machine's disk, which is unknown until then.
func (c *Computer) Disk(freeGiB int64) *Computer {
	return c.change(func() { c.diskFree = freeGiB << 30 })
}

// Meter returns the machine's Meter. The first call creates it, and must not run concurrently with another call.
func (c *Computer) Meter(ctx context.Context) *machine.Meter {
	if c.meter != nil {
		return c.meter
	}

	c.meter = machine.New(ctx, machine.Deps{
		System:         c.System(),
		Engine:         func() machine.Engine { return get(c, &c.engine) },
		ModelsDiskFree: func(context.Context) int64 { return 0 },
		Changed:        func() {},
	})
	return c.meter
}

// Load sets the models that the engine reports.
func (c *Computer) Load(models ...cluster.Loaded) *Computer {
	return c.change(func() { c.engine.Loaded = models })
}

// Hold sets the models on the engine's disk.
func (c *Computer) Hold(models ...cluster.Model) *Computer {
	return c.change(func() { c.engine.Models = models })
}

// EngineElsewhere puts the engine on another host.
func (c *Computer) EngineElsewhere() *Computer { return c.change(func() { c.engine.Elsewhere = true }) }

// OwnEngine makes the engine one that the node has started.
func (c *Computer) OwnEngine() *Computer { return c.change(func() { c.engine.Ours = true }) }

// Install adds or replaces a program.
func (c *Computer) Install(name string, p Program) *Computer {
	return c.change(func() { c.programs[name] = p })
}

// Write writes files into a folder. The further arguments alternate between a file's name and its content.
func (c *Computer) Write(dir string, pairs ...any) *Computer {
	return c.change(func() {
		c.files = maps.Clone(c.files)
		for i := 0; i < len(pairs); i += 2 {
			name := fmt.Sprint(dir, "/", pairs[i])
			content := fmt.Appendln(nil, pairs[i+1])
			c.files[name] = &fstest.MapFile{Data: content}
		}
	})
}

// AddAdapter adds a display adapter to Windows' list.
func (c *Computer) AddAdapter(id, name string, bytes uint64) *Computer {
	return c.change(func() { c.adapters = append(c.adapters, machine.Adapter{ID: id, Name: name, Memory: bytes}) })
}

// Power sets what Windows reports about the AC line and the battery.
func (c *Computer) Power(line, battery byte) *Computer {
	return c.change(func() { c.power = machine.PowerStatus{ACLineStatus: line, BatteryFlag: battery} })
}

// AMX gives the CPU Intel's Advanced Matrix Extensions. Call it before the first measurement.
func (c *Computer) AMX() *Computer { return c.change(func() { c.amx = true }) }

// LoseGPUs makes all accelerators vanish from the system's lists. A Mac cannot lose its graphics.
func (c *Computer) LoseGPUs() *Computer {
	c.FailDriver("No devices were found\n", exitNoDevices)
	return c.change(func() {
		c.adapters = nil
		c.files = maps.Clone(c.files)
		maps.DeleteFunc(c.files, func(name string, _ *fstest.MapFile) bool {
			return strings.HasPrefix(name, "sys/bus/pci/") || strings.HasPrefix(name, "sys/class/drm/") || strings.HasPrefix(name, "dev/")
		})
	})
}

// UpdateDriver installs a new NVIDIA driver without a restart.
func (c *Computer) UpdateDriver() *Computer {
	return c.FailDriver("Failed to initialize NVML: Driver/library version mismatch\nNVML library version: 580.159\n", exitVersionMismatch)
}

// FailDriver makes nvidia-smi print a text and end with err, if the machine has it. context.DeadlineExceeded stands for a hang.
func (c *Computer) FailDriver(text string, err error) *Computer {
	return c.change(func() {
		if c.programs["nvidia-smi"] != nil {
			c.programs["nvidia-smi"] = Prints(text, err)
		}
	})
}

func (c *Computer) output(ctx context.Context, name string, _ ...string) ([]byte, error) {
	c.mu.Lock()
	program := c.programs[name]
	c.mu.Unlock()

	if program == nil {
		return nil, exec.ErrNotFound
	}
	text, err := program(ctx)
	return []byte(text), err
}

// change calls do with the lock held, and returns c.
func (c *Computer) change(do func()) *Computer {
	c.mu.Lock()
	defer c.mu.Unlock()
	do()
	return c
}

// get reads a field of c with the lock held.
func get[T any](c *Computer, field *T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return *field
}

// root is a file system that always has the Computer's current files.
type root struct{ c *Computer }

func (r root) Open(name string) (fs.File, error) { return get(r.c, &r.c.files).Open(name) }
