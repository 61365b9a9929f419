package e2e

import (
	"strings"
	"testing"
	"time"
)

func TestPlacingAModelOnANodeWithTooLittleMemoryWarns(t *testing.T) {
	t.Parallel()
	a, small := fakeMember(t, "a", "m,size=200000000"), fakeMember(t, "small")
	small.args = append(small.args, "--config", configured(t, "engine: {memory: 100MB}\n"))
	form(t, a, small)
	eventually(t, time.Minute, "the nodes know the model and the memory", func() bool {
		seen := nodeOf(t, a, "small")
		return len(nodeOf(t, small, "a").Models) > 0 && seen.ForModels().All.Total == 100e6
	})
	if text := onNode(t, a, "place m --nodes a", 0); strings.Contains(text, "Warning") {
		t.Errorf("the model fits: %s", text)
	}
	onNode(t, small, "place m --nodes a,small", 0, "Warning: m", "may be too large for small")
}
