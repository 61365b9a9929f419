package signals

import "testing"

func TestAModelsOutputInAnErrorIsNoFault(t *testing.T) {
	if cause := causeOfError("Failed to parse input at pos 0: try a smaller gguf if you run out of memory"); cause != "" {
		t.Errorf("the cause is %q", cause)
	}
}
