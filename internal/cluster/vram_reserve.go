package cluster

// This file says how much VRAM must stay free beside a model. All sizes are in bytes.

const (
	// GPUHeadroom is the VRAM that llama.cpp leaves free on each GPU, by moving layers to the CPU. It is the default of its --fit-target.
	// A split model, whose layers OllamaMax assigns, leaves the same for everything other than its layers.
	GPUHeadroom = 1 << 30

	// DriverShare is the least VRAM that the driver takes for each runner. Neither an Estimate nor /api/ps includes it.
	DriverShare = 256 << 20

	// SharedPart is the part of the free memory that a model may need before Ollama evicts another model for it. It is the threshold in
	// Scheduler.load of Ollama's server/sched.go, and does not apply to a model that is alone.
	SharedPart = 0.8
)

// VRAMReserve returns the VRAM that a model needs beyond its size to stay wholly on the machine's GPUs. Each GPU keeps its own headroom,
// and has the driver's share.
//
// The reserve is taken from the VRAM that other programs leave. FastShare starts from the total instead, so its tenth covers the screen too.
func (m *Machine) VRAMReserve() int64 { return m.gpusInUse() * (GPUHeadroom + DriverShare) }

// VRAMHeadroom is VRAMReserve for a model that is already loaded, whose runner has taken the driver's share.
func (m *Machine) VRAMHeadroom() int64 { return m.gpusInUse() * GPUHeadroom }

// gpusInUse returns the number of GPUs that the engine uses. A node that does not list its GPUs counts as having one.
func (m *Machine) gpusInUse() int64 {
	// The setting engine.memory may leave out a GPU that is hidden from the engine, so only as many count as make up its VRAM.
	uncounted := m.ForModels().Fast.Total
	var gpus int64
	for _, a := range m.Accelerators {
		if a.Works() && uncounted > 0 {
			uncounted -= a.Memory.Total
			gpus++
		}
	}
	return max(gpus, 1)
}

// VRAMToLoadBeside returns the free VRAM that a model of the given size needs to load beside another one. With less than SharedPart
// allows, Ollama evicts a model. With less than the reserve, which matters for a small model, some layers may go to the CPU.
func VRAMToLoadBeside(size, reserve int64) int64 {
	return boundedBytes(max(float64(size)/SharedPart, float64(size)+float64(reserve)))
}
