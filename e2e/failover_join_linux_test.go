package e2e

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAJoinWithoutATerminalCopiesModelsOnlyWithItsFlag(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	h := newHome(t)
	studio, tower := h.newComputer("studio", 1), h.newComputer("tower", 2)
	studio.installOllama()
	tower.installOllama()
	tower.alice("/opt/ollama/bin/ollama rm llama3.2")
	(&office{computers: map[string]*computer{"studio": studio, "tower": tower}}).download(binary)

	studio.root("/home/alice/ollamamax install")
	join := "/home/alice/ollamamax install --join " + printedToken.FindString(studio.alice("ollamamax token create"))
	if text := tower.root("echo y | " + join); !strings.Contains(text, "Models without failover: 1.") {
		t.Errorf("got\n%swant only the advice", text)
	}

	if text := tower.root(join + " --replicate"); !strings.Contains(text, "Copying 1 model") {
		t.Fatalf("got\n%swant the copy", text)
	}
	patiently(t, "the Ollama of tower has the model", func() bool {
		return strings.Contains(tower.alice("/opt/ollama/bin/ollama list"), "llama3.2")
	})
}
