// Package machine measures this machine: its memory, disks, load and battery, its accelerators, and the room that its engine has for
// models. It only measures. Others decide what is a fault.
//
// The engine's reports take precedence over what the system suggests. A figure that nothing reports stays unknown. A sleeping GPU is not
// woken, and a driver that hangs delays nothing.
//
// Start reading at Meter.read. System has all calls to the operating system; package machinetest simulates them.
package machine

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	measureEvery = 30 * time.Second
	// soonest is the least time between two measurements that the engine's changes cause.
	soonest = 2 * time.Second
	// idleEvery is the time between two runs of nvidia-smi while no model is loaded, because the driver may have to start for each.
	idleEvery      = 5 * time.Minute
	programTimeout = 3 * time.Second // the longest that a caller waits for a program
)

// Engine is what the Meter needs to know about the node's engine.
type Engine struct {
	cluster.Engine
	Models []cluster.Model  `json:"Models"`
	Loaded []cluster.Loaded `json:"Loaded"`
	// Elsewhere says that the engine runs on another host. This machine's hardware says nothing about it then.
	Elsewhere bool `json:"Elsewhere"`
}

// Deps is what a Meter needs.
type Deps struct {
	System System
	// Engine returns the engine's latest report. It must not block.
	Engine func() Engine
	// DataDir is the folder whose disk is measured.
	DataDir string
	// ModelsDiskFree returns how many bytes are free where the engine keeps its models, if that is another disk; else 0.
	ModelsDiskFree func(context.Context) int64
	// Changed is called after each measurement of Run.
	Changed func()
}

// Meter has the latest figures of the machine. It is safe for concurrent use.
type Meter struct {
	deps     Deps
	portable bool
	nvidia   nvidia
	latest   atomic.Pointer[cluster.Machine]
	exists   atomic.Int64 // see mostOnGPUs

	mu       sync.Mutex // is held during a measurement
	listed   []gpu      // all that the system has ever listed
	evidence evidence
}

// New measures the machine for the first time. It does not ask nvidia-smi; Run does that at once.
func New(ctx context.Context, deps Deps) *Meter {
	m := &Meter{deps: deps, nvidia: nvidia{system: deps.System, answered: make(chan struct{}, 1)}}
	m.portable, _ = deps.System.battery(ctx)
	m.read(ctx)
	return m
}

// Latest returns the figures of the last measurement.
func (m *Meter) Latest() cluster.Machine { return *m.latest.Load() }

// Run measures the machine until ctx ends: twice a minute, and when the engine has loaded or unloaded a model.
func (m *Meter) Run(ctx context.Context) {
	defer m.nvidia.stop()
	ticker := periodic.NewTicker(ctx, soonest)
	defer ticker.Stop()
	if m.mayAsk(ctx) {
		m.nvidia.ask(ctx)
	}
	var loaded []cluster.Loaded
	measured := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.nvidia.answered:
		case <-ticker.C:
			now := m.deps.Engine().Loaded
			changed := !slices.EqualFunc(loaded, now, func(a, b cluster.Loaded) bool { return a.Size == b.Size && a.VRAM == b.VRAM })
			if !changed && time.Since(measured) < measureEvery {
				continue
			}
			loaded, measured = now, time.Now()
			if m.due(changed || len(now) > 0) && m.mayAsk(ctx) {
				m.nvidia.ask(ctx)
			}
		}
		m.read(ctx)
		m.deps.Changed()
	}
}

// due reports whether it is time to ask nvidia-smi again.
func (m *Meter) due(engineActive bool) bool {
	troubled := slices.ContainsFunc(m.Latest().Accelerators, func(a cluster.Accelerator) bool {
		return a.Cause != "" && a.Cause != cluster.CauseNoDriver
	})
	mayBeAsleep := m.portable && m.deps.System.OS == "windows" // Windows does not tell
	return engineActive || troubled || (!mayBeAsleep && time.Since(m.nvidia.lastAsked()) >= idleEvery)
}

// mayAsk reports whether nvidia-smi can be asked without waking a GPU, which costs a laptop much power.
// If any GPU is awake, the machine is in use, and the figures of that GPU are needed.
func (m *Meter) mayAsk(ctx context.Context) bool {
	s := m.deps.System
	if s.OS != "linux" {
		return s.OS == "windows"
	}
	gpus := s.linuxGPUs(s.Memory(ctx))
	asleep := count(gpus, func(g gpu) bool { return isNVIDIA(g) && g.Asleep })
	return asleep == 0 || asleep < count(gpus, isNVIDIA)
}

// Measure measures the machine now. If nvidia-smi needs more than three seconds, its last output is used.
func (m *Meter) Measure(ctx context.Context) cluster.Machine {
	m.askAndWait(ctx)
	m.read(ctx)
	return m.Latest()
}

func (m *Meter) askAndWait(ctx context.Context) {
	if ctx.Err() != nil || !m.mayAsk(ctx) {
		return
	}
	began, ended := m.nvidia.ask(ctx)
	select {
	case <-ended:
	case <-ctx.Done():
	case <-time.After(time.Until(began.Add(programTimeout))):
	}
}

// OnBattery reports whether the machine runs on its battery now.
func (m *Meter) OnBattery(ctx context.Context) bool {
	_, inUse := m.deps.System.battery(ctx)
	return inUse
}

// Busiest returns the load of the busiest accelerator now, not rounded.
func (m *Meter) Busiest(ctx context.Context) (percent int, known bool) {
	m.askAndWait(ctx)
	s := m.deps.System
	for _, g := range m.nvidia.describe(s.gpus(ctx, s.Memory(ctx))) {
		if g.Busy != nil {
			percent, known = max(percent, *g.Busy), true
		}
	}
	return percent, known
}

// Believed returns the loaded models with every impossible size set to zero, which means unknown.
func (m *Meter) Believed(loaded []cluster.Loaded) []cluster.Loaded {
	loaded = slices.Clone(loaded)
	for i, l := range loaded {
		if l.VRAM < 0 || l.Size < 0 || l.VRAM > m.exists.Load() || l.Size > maxVRAM {
			loaded[i].Size, loaded[i].VRAM = 0, 0
		}
	}
	return loaded
}

// Space returns the machine's current memory and disk space, and leaves the other figures unset. Zero means that the
// system does not report a figure.
func (m *Meter) Space(ctx context.Context) (now cluster.Machine) {
	now.Memory = m.deps.System.Memory(ctx)
	if m.deps.System.OS == "darwin" {
		if free, known := m.deps.System.appleFreeMemory(ctx); known {
			now.Memory.Free = min(free, now.Memory.Total)
		}
	}
	now.DiskFree = m.deps.System.DiskFree(ctx, m.deps.DataDir)
	now.ModelsDiskFree = m.deps.ModelsDiskFree(ctx)
	return now
}

// read measures the machine, with the last output of nvidia-smi.
func (m *Meter) read(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.Space(ctx)
	now.OS, now.Arch, now.Portable = m.deps.System.OS, m.deps.System.Arch, m.portable
	now.OnBattery = m.portable && m.OnBattery(ctx)
	m.readAccelerators(ctx, &now)
	now.Memory.Free = round(uint64(now.Memory.Free), memoryUnit)
	if now.DiskFree > 0 {
		now.DiskFree = roundDisk(uint64(now.DiskFree))
	}
	if now.ModelsDiskFree > 0 {
		now.ModelsDiskFree = roundDisk(uint64(now.ModelsDiskFree))
	}
	load := m.deps.System.Load(ctx)
	now.Load = cluster.Load{One: math.Round(load.One*2) / 2, Five: math.Round(load.Five*2) / 2}
	now = now.Bounded()
	m.latest.Store(&now)
}

// readAccelerators fills in the accelerators, and the memory for models that follows from them.
func (m *Meter) readAccelerators(ctx context.Context, now *cluster.Machine) {
	engine, main, ev := m.deps.Engine(), now.Memory, &m.evidence
	m.listed = withMissing(m.deps.System.gpus(ctx, main), m.listed, gone)
	gpus := m.nvidia.describe(m.listed)
	for _, g := range gpus {
		if g.Maker == cluster.NVIDIA || g.Maker == cluster.AMD {
			now.GPUs = append(now.GPUs, g.Maker)
		}
	}
	if engine.Elsewhere {
		gpus, main = nil, cluster.Memory{}
	}
	m.exists.Store(mostOnGPUs(gpus, main))
	ev.learn(engine, gpus, m.exists.Load())
	gpus = ev.judge(gpus, main)
	if m.portable { // a laptop switches its GPU off, or leaves its dock
		gpus = slices.DeleteFunc(gpus, isGone)
	}
	fillMemory(gpus, main, ev.onGPUs)

	var container int64
	if limit := m.deps.System.engineLimit(engine); limit.Total > ev.peakMain && limit.Total < main.Total {
		main, container = atMost(main, limit), limit.Total
	}
	r := room(gpus, main, ev)
	now.Room = &cluster.Room{All: roundMemory(r.All), Fast: roundMemory(r.Fast), Container: container}
	if ev.overstated != "" {
		now.Room.Cause, now.Room.Why = cluster.CauseOverstated, ev.overstated
	}
	for _, g := range gpus {
		now.Accelerators = append(now.Accelerators, roundAccelerator(g.Accelerator))
	}
}
