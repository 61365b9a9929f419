package dialect

// The words with which Ollama reports a dead runner, the process that runs a model. Its errors have no codes. Each constant is a
// regular expression in lower case. The error goes on with the last lines of the runner's log.
const (
	// RunnerNeverStarted says that the runner ended while it loaded the model.
	RunnerNeverStarted = `process has terminated`
	// RunnerGone says that a request found the runner dead.
	RunnerGone = `process no longer running|runner has unexpectedly stopped`
	// RunnerBrokeOff says that the runner died in the middle of a response, which the request itself may have caused.
	RunnerBrokeOff = `encountered while running the model`
	// MLXRunnerFailed says any of these about the MLX runner.
	MLXRunnerFailed = `mlx runner (failed|exited)|timeout waiting for mlx runner`

	// DeadRunner matches all of them.
	DeadRunner = RunnerNeverStarted + "|" + RunnerGone + "|" + RunnerBrokeOff + "|" + MLXRunnerFailed
)
