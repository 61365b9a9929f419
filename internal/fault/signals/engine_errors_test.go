package signals

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAModelsOutputInAnErrorIsNoFault(t *testing.T) {
	if cause := causeOfError("Failed to parse input at pos 0: try a smaller gguf if you run out of memory"); cause != "" {
		t.Errorf("the cause is %q", cause)
	}
}

func TestErrorsOfMLXMetalAndVulkanHaveACause(t *testing.T) {
	const metal = "Insufficient Memory (00000008:kIOGPUCommandBufferCallbackErrorOutOfMemory)"
	for text, want := range map[string]cluster.Cause{
		"model requires 17.2 GiB but only 11.3 GiB are available (after 512.0 MiB overhead)": cluster.CauseLacksMemory,
		"mlx runner failed: panic: mlx: [METAL] Command buffer execution failed: " + metal:   cluster.CauseLacksMemory,
		"Compute error.\nerror: " + metal:                    cluster.CauseLacksMemory,
		"vk::Device::allocateMemory: ErrorOutOfDeviceMemory": cluster.CauseLacksMemory,
		"mlx runner failed: Error: failed to initialize MLX": cluster.CauseOther,
		"timeout waiting for mlx runner to start":            cluster.CauseOther,
		"Compute error.": cluster.CauseOther,
		"decode() failed: vk::Queue::submit: ErrorDeviceLost":  cluster.CauseOther,
		"this model requires a newer version of Ollama":        "",
		`invalid format: "mlx runner failed: ErrorDeviceLost"`: "",
	} {
		if got := causeOfError(text); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
