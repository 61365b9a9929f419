// Package machine measures this machine: its memory, disks, load and battery, its accelerators, and the memory that its engine, such as
// Ollama, has for models. It only measures. Other packages decide what is a fault.
//
// The engine's reports take precedence over what the system suggests. A figure that nothing reports stays unknown. A sleeping GPU is not
// woken, and a driver that hangs delays nothing.
//
// Start reading at Meter.refresh. System has all calls to the operating system; package machinetest simulates them.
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
	// minMeasureInterval is the least time between two measurements that the engine's changes cause.
	minMeasureInterval = 2 * time.Second
	// idleSMIEvery is the time between two runs of nvidia-smi while no model is loaded, because the driver may have to start for each.
	idleSMIEvery   = 5 * time.Minute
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
	deps        Deps
	portable    bool   // the machine has a battery
	nvidia      nvidia // runs nvidia-smi in the background
	latest      atomic.Pointer[cluster.Machine]
	reading     atomic.Pointer[cluster.VRAMReading]
	vramCeiling atomic.Int64 // the most bytes that the engine can have on accelerators
	vramIsRAM   atomic.Bool  // see System.takesRAMForVRAM

	mu        sync.Mutex // held during a measurement
	refreshes int64
	listed    []gpu    // every GPU that the system has ever listed
	evidence  evidence // what the engine's loaded models have shown about the GPUs
}

// New measures the machine for the first time. It does not ask nvidia-smi; Run does that at once.
func New(ctx context.Context, deps Deps) *Meter {
	m := &Meter{deps: deps, nvidia: nvidia{system: deps.System, finished: make(chan struct{}, 1)}}
	m.nvidia.loaded = func() []cluster.Loaded { return deps.Engine().Loaded }
	m.portable, _ = deps.System.battery(ctx)
	m.refresh(ctx)
	return m
}

// Latest returns the figures of the last measurement.
func (m *Meter) Latest() cluster.Machine { return *m.latest.Load() }

// Run measures the machine until ctx ends: twice a minute, and when the engine has loaded or unloaded a model.
func (m *Meter) Run(ctx context.Context) {
	defer m.nvidia.stop()
	ticker := periodic.NewTicker(ctx, minMeasureInterval)
	defer ticker.Stop()

	if m.mayRunSMI(ctx) {
		m.nvidia.start(ctx)
	}

	var lastLoaded []cluster.Loaded
	measuredAt := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.nvidia.finished:
			// The new output of nvidia-smi goes into a measurement at once.
		case <-ticker.C:
			loaded := m.deps.Engine().Loaded
			changed := !slices.EqualFunc(lastLoaded, loaded, sameLoad)
			if !changed && time.Since(measuredAt) < measureEvery {
				continue
			}
			lastLoaded = loaded
			measuredAt = time.Now()

			engineActive := changed || len(loaded) > 0
			if m.smiDue(engineActive) && m.mayRunSMI(ctx) {
				m.nvidia.start(ctx)
			}
		}

		m.refresh(ctx)
		m.deps.Changed()
	}
}

func sameLoad(a, b cluster.Loaded) bool {
	sameSizes := a.Size == b.Size && a.VRAM == b.VRAM
	return sameSizes && a.Digest == b.Digest && a.ContextLength == b.ContextLength
}

// smiDue reports whether it is time to ask nvidia-smi again.
func (m *Meter) smiDue(engineActive bool) bool {
	troubled := slices.ContainsFunc(m.Latest().Accelerators, func(a cluster.Accelerator) bool {
		return a.Cause != "" && a.Cause != cluster.CauseNoDriver
	})
	if engineActive || troubled {
		return true
	}

	// Windows does not report whether a laptop's GPU is asleep, and nvidia-smi would wake it.
	mayBeAsleep := m.portable && m.deps.System.OS == "windows"
	return !mayBeAsleep && time.Since(m.nvidia.lastStart()) >= idleSMIEvery
}

// mayRunSMI reports whether nvidia-smi can be asked without waking a GPU, which costs a laptop much power.
// If any GPU is awake, the machine is in use, and the figures of that GPU are needed.
func (m *Meter) mayRunSMI(ctx context.Context) bool {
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
	m.runSMIAndWait(ctx)
	m.refresh(ctx)
	return m.Latest()
}

// runSMIAndWait starts nvidia-smi if that is allowed, and waits until it has ended or has run for programTimeout.
func (m *Meter) runSMIAndWait(ctx context.Context) {
	if ctx.Err() != nil || !m.mayRunSMI(ctx) {
		return
	}

	began, ended := m.nvidia.start(ctx)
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
	m.runSMIAndWait(ctx)

	s := m.deps.System
	listed := s.withoutHostsGPUs(s.gpus(ctx, s.Memory(ctx)), m.deps.Engine())
	for _, g := range m.nvidia.mergeInto(listed) {
		if g.Busy != nil {
			percent = max(percent, *g.Busy)
			known = true
		}
	}
	return percent, known
}

// Believed returns the loaded models with every impossible size set to zero, which means unknown.
func (m *Meter) Believed(loaded []cluster.Loaded) []cluster.Loaded {
	if m.vramIsRAM.Load() {
		loaded = withoutSizes(loaded)
	}

	loaded = slices.Clone(loaded)
	for i, l := range loaded {
		if hasImpossibleSize(l, m.vramCeiling.Load()) {
			loaded[i].Size = 0
			loaded[i].VRAM = 0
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

// refresh measures the machine, using the last output of nvidia-smi, and stores the result for Latest.
func (m *Meter) refresh(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := m.Space(ctx)
	now.OS = m.deps.System.OS
	now.Arch = m.deps.System.Arch
	now.Portable = m.portable
	now.OnBattery = m.portable && m.OnBattery(ctx)
	m.readAccelerators(ctx, &now)

	// The figures are rounded, because every change is sent to all nodes.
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
	engine := m.deps.Engine()
	ram := now.Memory
	ev := &m.evidence

	// A GPU that has vanished stays in the list, marked as gone.
	m.listed = withMissing(m.deps.System.withoutHostsGPUs(m.deps.System.gpus(ctx, ram), engine), m.listed, reasonGone)
	reading := m.beginReading(engine)
	gpus := m.nvidia.mergeInto(m.listed)
	for _, g := range gpus {
		if g.Maker == cluster.NVIDIA || g.Maker == cluster.AMD {
			now.GPUs = append(now.GPUs, g.Maker)
		}
	}

	// This machine's hardware says nothing about an engine on another host.
	if engine.Elsewhere {
		gpus = nil
		ram = cluster.Memory{}
	}

	m.vramIsRAM.Store(!engine.Elsewhere && m.deps.System.takesRAMForVRAM(gpus))
	if m.vramIsRAM.Load() {
		engine.Loaded = withoutSizes(engine.Loaded)
	}

	// Where the engine has loaded its models shows which of the GPUs it really uses.
	m.vramCeiling.Store(vramCeiling(gpus, ram))
	ev.learn(engine, gpus, m.vramCeiling.Load())
	gpus = ev.correctGPUs(gpus, ram)

	// On a laptop, a vanished GPU is no fault: it was switched off, or has stayed in the dock.
	if m.portable {
		gpus = slices.DeleteFunc(gpus, isGone)
	}
	fillMemory(gpus, ram, ev.onGPUs)
	m.finishReading(reading, gpus)

	// A container's limit cannot be the engine's if the engine has already used that much RAM.
	var containerLimit int64
	if limit := m.deps.System.engineLimit(engine); limit.Total > ev.peakRAM && limit.Total < ram.Total {
		ram = atMost(ram, limit)
		containerLimit = limit.Total
	}

	r := memoryForModels(gpus, ram, ev)
	now.Room = &cluster.Room{All: roundMemory(r.All), Fast: roundMemory(r.Fast), Container: containerLimit}
	if ev.overstated != "" {
		now.Room.Cause = cluster.CauseOverstated
		now.Room.Why = ev.overstated
	}
	for _, g := range gpus {
		now.Accelerators = append(now.Accelerators, roundAccelerator(g.Accelerator))
	}
}
