package signals

import (
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The words with which engines say that they cannot load or run a model. Engines have no codes for their errors.
var (
	wordsForMemory = anyOf(
		"requires more system memory", "out of memory", "cudamalloc failed",
		"b are available",                      // MLX: model requires 17.2 GiB but only 11.3 GiB are available
		"erroroutofmemory",                     // Metal
		"outofdevicememory", "outofhostmemory", // Vulkan
	)
	// wordsForOthers lacks dialect.RunnerBrokeOff, with which a request that crashes the runner could invent a fault.
	wordsForOthers = anyOf(
		dialect.RunnerNeverStarted, dialect.RunnerGone,
		"unable to load model", "failed to load model", "error loading model", "gguf",
		"cuda error", "rocm error", "compute error", "errordevicelost",
	)
	// wordsForAllocation count only beside one of wordsForOthers.
	wordsForAllocation = anyOf("failed to allocate", "unable to allocate", "insufficient memory", "not enough memory")
)

func anyOf(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

// BlamesModel reports whether an engine's error says that it cannot load or run a model.
func BlamesModel(text string) bool { return causeOfError(text) != "" }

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
	has := func(words *regexp.Regexp) bool { return words.MatchString(text) }

	switch {
	case has(wordsForMemory) || (has(wordsForOthers) && has(wordsForAllocation)):
		return cluster.CauseLacksMemory
	case has(wordsForOthers):
		return cluster.CauseOther
	}
	return ""
}
