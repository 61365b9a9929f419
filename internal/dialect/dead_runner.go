package dialect

import "regexp"

// The words with which Ollama reports a dead runner, the process that runs a model. Its errors have no codes. Each constant is a
// regular expression in lower case. The error goes on with the last lines of the runner's log.
const (
	// RunnerNeverStarted says that the runner ended or timed out while it loaded the model, so it has seen no prompt.
	RunnerNeverStarted = `llama(-server| runner) process has terminated|timed out waiting for llama(-server| runner) to start|` +
		`mlx runner exited unexpectedly|timeout waiting for mlx runner`
	// RunnerGone says that the runner is dead, and may have seen a prompt.
	RunnerGone = `process no longer running|runner has unexpectedly stopped|mlx runner failed`
	// RunnerBrokeOff says that the runner died in the middle of a response, which the request itself may have caused.
	RunnerBrokeOff = `encountered while running the model|stream ended without a final response`

	// DeadRunner matches all of them.
	DeadRunner = RunnerNeverStarted + "|" + RunnerGone + "|" + RunnerBrokeOff
)

var (
	crash = regexp.MustCompile(RunnerGone + "|" + RunnerBrokeOff)
	// Ollama has the same words for an MLX runner that fails to load a model, but adds the exit status only then.
	failedMLXLoad = regexp.MustCompile(`mlx runner failed: .* \(exit: `)
)

// SaysRunnerCrashed reports whether the body of an error response says that the runner died after it had loaded the model. Ollama starts a
// new runner for the next request, so another attempt may succeed.
func SaysRunnerCrashed(body []byte) bool { return crash.Match(body) && !failedMLXLoad.Match(body) }
