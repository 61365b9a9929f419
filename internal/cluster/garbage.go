package cluster

// IsGarbage reports whether a response is one repeated token from its beginning, as from a GPU in a bad state. repeats is how many
// equal tokens it ends with, and reason is why it has ended, if the engine has said that.
//
// Such a GPU never generates the token that ends a response, so the reason "stop" rules garbage out. Other endings prove nothing.
// Ollama stops a repetition with an error, which streams on /v1 hide. It does not stop it if llama-server
// applies the chat template or if MLX runs the model.
func IsGarbage(tokens, repeats int, reason string) bool {
	const minRepeats = 16
	// A few other tokens, such as <think>, may come first.
	const maxOpening = 4

	return repeats >= minRepeats && tokens-repeats <= maxOpening && reason != "stop"
}

// GeneratesGarbage reports whether the engine has answered a test prompt for a model with garbage. onlyHere says that another node
// has answered it properly, so that the model is not the cause.
func (t Target) GeneratesGarbage(canonical string) (garbage, onlyHere bool) {
	for _, s := range t.Node.Symptoms {
		if s.Class == GarbageOutput && s.Model == canonical && t.IsMain() {
			return true, s.Cause == CauseWorksElsewhere
		}
	}
	return false, false
}
