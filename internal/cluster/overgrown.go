package cluster

import "fmt"

// Overgrown describes a context window that the node itself has chosen, and that has moved a part of the model to the CPU.
// With Ollama alone, the model would be wholly on the GPU.
type Overgrown struct {
	Fits int `json:"fits"` // the largest window that is expected to stay on the GPU, in tokens
	// HasOwnMax says that the model has an entry in context.models, so context.max does not apply to it.
	HasOwnMax bool `json:"has_own_max,omitempty"`
}

// Cause says why the model runs partly on the CPU, given its loaded window.
func (Overgrown) Cause(tokens int) string {
	return fmt.Sprintf("OllamaMax raised its context window to %d tokens for a long prompt, and that does not fit in VRAM", tokens)
}

// Remedy says how to keep the model on the GPU, and what that costs.
func (o Overgrown) Remedy() string {
	const shrinks = "The window shrinks again when prompts no longer need it. To keep the model on the GPU, "
	if o.HasOwnMax {
		return fmt.Sprintf(shrinks+"lower its entry in context.models, which replaces context.max, to %d and unload the model. "+
			"Longer prompts are then truncated", o.Fits)
	}
	return fmt.Sprintf(shrinks+"run `ollamamax config set context.max %d` and unload the model. "+
		"Longer prompts are then truncated, for all models and nodes", o.Fits)
}
