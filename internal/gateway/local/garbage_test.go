package local

import (
	"strings"
	"testing"
)

func TestARepetitionThatTheModelEndsItselfIsNoGarbage(t *testing.T) {
	repetition := strings.Repeat(`{"response":"la "}`+"\n", 20)
	for reason, want := range map[string]bool{"length": true, "stop": false} {
		got, err := judgeOutput([]byte(repetition + `{"done":true,"done_reason":"` + reason + `"}`))
		if err != nil || got != want {
			t.Errorf("with the reason %s, got %t and %v, want %t", reason, got, err, want)
		}
	}
}
