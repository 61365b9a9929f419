package signals

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The words with which engines say that they cannot load or run a model. Engines have no codes for their errors.
var (
	wordsForMemory = []string{
		"requires more system memory", "out of memory", "cudamalloc failed",
		"b are available",                      // MLX: model requires 17.2 GiB but only 11.3 GiB are available
		"erroroutofmemory",                     // Metal
		"outofdevicememory", "outofhostmemory", // Vulkan
	}
	wordsForOthers = []string{
		"process has terminated", "process no longer running", "model runner has unexpectedly stopped", "unable to load model",
		"failed to load model", "error loading model", "gguf", "timed out waiting for llama", "cuda error", "rocm error",
		"mlx runner failed", "mlx runner exited", "timeout waiting for mlx runner", "compute error", "errordevicelost",
	}
	// wordsForAllocation count only beside one of wordsForOthers.
	wordsForAllocation = []string{"failed to allocate", "unable to allocate", "insufficient memory", "not enough memory"}
)

// causeOfError returns why an engine could not load or run a model. It returns "" for other errors, which may come from the request.
//
// An error may quote the request or the response. Quoted words do not count: a client could invent a fault with them, and everybody would
// read its text.
func causeOfError(text string) cluster.Cause {
	// A request can bring its own template.
	if strings.HasPrefix(text, "template:") {
		return ""
	}

	// An error about bad output may go on with the model's output, without quotation marks.
	if cluster.SaysBadOutput(text) {
		return ""
	}

	if quote := strings.IndexAny(text, `"'<`); quote >= 0 {
		text = text[:quote]
	}
	text = strings.ToLower(text)
	has := func(words []string) bool {
		return slices.ContainsFunc(words, func(part string) bool { return strings.Contains(text, part) })
	}

	switch {
	case has(wordsForMemory) || (has(wordsForOthers) && has(wordsForAllocation)):
		return cluster.CauseLacksMemory
	case has(wordsForOthers):
		return cluster.CauseOther
	}
	return ""
}
