package cluster

// This file says how much VRAM must stay free beside a model. All sizes are in bytes.

const (
	// GPUHeadroom is the VRAM that llama.cpp leaves free on each GPU, by moving layers to the CPU. It is the default of its --fit-target.
	// A split model, whose layers OllamaMax assigns, leaves the same for everything other than its layers.
	GPUHeadroom = 1 << 30

	// DriverShare is the least VRAM that the driver takes for each runner. Neither an Estimate nor /api/ps includes it.
	DriverShare = 256 << 20

	// VRAMReserve is the VRAM that a model needs beyond its size to stay wholly on a GPU.
	VRAMReserve = GPUHeadroom + DriverShare

	// SharedPart is the part of the free memory that a model may need before Ollama evicts another model for it. It is the threshold in
	// Scheduler.load of Ollama's server/sched.go, and does not apply to a model that is alone.
	SharedPart = 0.8
)

// VRAMToLoadBeside returns the free VRAM that a model of the given size needs to load without evicting another one. SharedPart decides
// that for a large model, and the reserve for a small one.
func VRAMToLoadBeside(size, reserve int64) int64 {
	return boundedBytes(max(float64(size)/SharedPart, float64(size)+float64(reserve)))
}
