package machine

import "github.com/ollamamax/ollamamax/internal/cluster"

// unreported marks a GPU's free memory that the system does not report. fillMemory replaces it with an estimate.
const unreported = -1

// fillMemory estimates the figures that the system does not report. onGPUs is the number of bytes that the engine has in VRAM.
func fillMemory(gpus []gpu, ram cluster.Memory, onGPUs int64) {
	for i := range gpus {
		g := &gpus[i]

		// Unified memory is a part of the RAM, so the RAM bounds both its size and its free bytes.
		if g.Unified && (g.Memory.Total == 0 || g.Memory.Total > ram.Total) {
			g.Memory = ram
		}

		// The engine's bytes are assumed to fill the GPUs in their order.
		if g.Memory.Free == unreported {
			taken := int64(0)
			if g.Use != cluster.Unused {
				taken = min(onGPUs, g.Memory.Total)
			}
			onGPUs -= taken
			g.Memory.Free = g.Memory.Total - taken
			// The figure for unified memory is more than a guess, because the free RAM limits it.
			g.FreeGuessed = !g.Unified
		}

		if g.Unified {
			g.Memory.Free = min(g.Memory.Free, ram.Free)
		}
	}
}

// memoryForModels adds up what the engine may use: All is its RAM plus the VRAM, and Fast is the memory of the working GPUs.
// If the size of the RAM or of a working GPU is unknown, the result is zero, which means unknown.
func memoryForModels(gpus []gpu, ram cluster.Memory, ev *evidence) cluster.Room {
	if ram.Total == 0 {
		return cluster.Room{}
	}

	// One model that ran on the CPU is too little evidence to refuse a model that needs the GPU. So a healthy discrete GPU then still
	// counts towards All.
	inconclusive := ev.modelOnCPU != "" && !ev.noGPU && ev.peakVRAM == 0

	r := cluster.Room{All: ram}
	for _, g := range gpus {
		// Models that were loaded before an update of the driver keep running.
		stillRuns := g.Use == cluster.Used && g.Cause == cluster.CauseDriverUpdated && ev.onGPUs > 0
		works := g.Works() || stillRuns
		mayWork := inconclusive && !g.BuiltIn && g.Cause == ""
		if !works && !mayWork {
			continue
		}
		if works && g.Memory.Total == 0 {
			return cluster.Room{}
		}

		if !g.Unified {
			r.All = add(r.All, g.Memory)
		}
		if works {
			r.Fast = add(r.Fast, g.Memory)
		}
	}

	r.Fast = atMost(r.Fast, r.All)
	return r
}

// WithMemorySetting returns the machine with the setting engine.memory in place of its measured memory for models. A setting of 0 changes nothing.
// The argument loaded lists the models that the engine has in memory.
func WithMemorySetting(m cluster.Machine, setting int64, loaded []cluster.Loaded) cluster.Machine {
	if setting <= 0 {
		return m
	}

	// The setting limits Memory as well as Room.
	configured := cluster.Memory{Total: setting, Free: setting}
	m.Memory = atMost(m.Memory, configured)

	r := m.ForModels()
	if r.All.Total == 0 {
		// Without a measurement, only the loaded models are known to take memory.
		for _, l := range loaded {
			configured.Free -= min(max(l.Size, 0), configured.Free)
		}
	} else {
		// What the setting adds to the measured size counts as free.
		added := max(0, setting-r.All.Total)
		configured.Free = min(setting, r.All.Free+added)
	}

	r.All = configured
	r.Fast = atMost(r.Fast, configured)
	m.Room = &r
	return m
}

func add(a, b cluster.Memory) cluster.Memory {
	return cluster.Memory{Total: a.Total + b.Total, Free: a.Free + b.Free}
}

func atMost(m, limit cluster.Memory) cluster.Memory {
	return cluster.Memory{Total: min(m.Total, limit.Total), Free: min(m.Free, limit.Free)}
}
