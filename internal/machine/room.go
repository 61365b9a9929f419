package machine

import "github.com/ollamamax/ollamamax/internal/cluster"

// unreported marks a GPU's free memory that the system does not report. fillMemory replaces it with an estimate.
const unreported = -1

// fillMemory estimates the figures that the system does not report. onGPUs is the number of bytes that the engine has in VRAM.
func fillMemory(gpus []gpu, main cluster.Memory, onGPUs int64) {
	for i := range gpus {
		g := &gpus[i]
		if g.Unified && (g.Memory.Total == 0 || g.Memory.Total > main.Total) {
			g.Memory = main
		}
		if g.Memory.Free == unreported {
			taken := int64(0)
			if g.Use != cluster.Unused {
				taken = min(onGPUs, g.Memory.Total)
			}
			g.Memory.Free, onGPUs = g.Memory.Total-taken, onGPUs-taken
			g.FreeGuessed = !g.Unified // the free RAM bounds the figure of a unified one
		}
		if g.Unified {
			g.Memory.Free = min(g.Memory.Free, main.Free)
		}
	}
}

// room adds up the memory for models. main is the RAM that the engine may use.
func room(gpus []gpu, main cluster.Memory, ev *evidence) cluster.Room {
	r := cluster.Room{All: main}
	for _, g := range gpus {
		// One model that ran on the CPU is too little evidence to refuse a model that needs the GPU.
		perhaps := ev.offGPU != "" && !ev.noGPU && ev.peak == 0 && !g.BuiltIn && g.Cause == ""
		stillRuns := g.Use == cluster.Used && g.Cause == cluster.CauseDriverUpdated && ev.onGPUs > 0
		fast := g.Works() || stillRuns
		switch {
		case !fast && !perhaps:
			continue
		case g.Memory.Total == 0 && fast:
			return cluster.Room{}
		case !g.Unified:
			r.All = add(r.All, g.Memory)
		}
		if fast {
			r.Fast = add(r.Fast, g.Memory)
		}
	}
	if main.Total == 0 {
		return cluster.Room{}
	}
	r.Fast = atMost(r.Fast, r.All)
	return r
}

// Counted applies the setting engine.memory, which overrides the measured memory for models; 0 changes nothing. loaded lists the models
// that the engine has in memory.
func Counted(m cluster.Machine, setting int64, loaded []cluster.Loaded) cluster.Machine {
	if setting <= 0 {
		return m
	}
	set := cluster.Memory{Total: setting, Free: setting}
	m.Memory = atMost(m.Memory, set) // for nodes that know no Room
	r := m.ForModels()
	if r.All.Total == 0 {
		for _, l := range loaded {
			set.Free -= min(max(l.Size, 0), set.Free)
		}
	} else {
		set.Free = min(setting, r.All.Free+max(0, setting-r.All.Total))
	}
	r.All, r.Fast = set, atMost(r.Fast, set)
	m.Room = &r
	return m
}

func add(a, b cluster.Memory) cluster.Memory {
	return cluster.Memory{Total: a.Total + b.Total, Free: a.Free + b.Free}
}

func atMost(m, limit cluster.Memory) cluster.Memory {
	return cluster.Memory{Total: min(m.Total, limit.Total), Free: min(m.Free, limit.Free)}
}
