package machine

import "github.com/ollamamax/ollamamax/internal/cluster"

// untold marks a GPU's free memory that the system does not report. fillMemory replaces it with an estimate.
const untold = -1

// fillMemory estimates the figures that the system does not report. onGPUs is the number of bytes that the engine has in VRAM.
func fillMemory(gpus []gpu, main cluster.Memory, onGPUs int64) {
	for i := range gpus {
		c := &gpus[i]
		if c.Unified && (c.Memory.Total == 0 || c.Memory.Total > main.Total) {
			c.Memory = main
		}
		if c.Memory.Free == untold {
			taken := int64(0)
			if c.Use != cluster.Unused {
				taken = min(onGPUs, c.Memory.Total)
			}
			c.Memory.Free, onGPUs = c.Memory.Total-taken, onGPUs-taken
			c.FreeGuessed = !c.Unified // the free RAM bounds the figure of a unified one
		}
		if c.Unified {
			c.Memory.Free = min(c.Memory.Free, main.Free)
		}
	}
}

// room adds up the memory for models. main is the RAM that the engine may use.
func room(gpus []gpu, main cluster.Memory, ev *evidence) cluster.Room {
	r := cluster.Room{All: main}
	for _, c := range gpus {
		// One model that ran on the CPU is too little evidence to refuse a model that needs the GPU.
		perhaps := ev.offGPU != "" && !ev.noGPU && ev.peak == 0 && !c.BuiltIn && c.Cause == ""
		stillRuns := c.Use == cluster.Used && c.Cause == cluster.CauseDriverUpdated && ev.onGPUs > 0
		fast := c.Works() || stillRuns
		switch {
		case !fast && !perhaps:
			continue
		case c.Memory.Total == 0 && fast:
			return cluster.Room{}
		case !c.Unified:
			r.All = add(r.All, c.Memory)
		}
		if fast {
			r.Fast = add(r.Fast, c.Memory)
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
