package e2e

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The Ollama of studio is open to the network, and that of tower is not. A program on tower stands in for a phone.
func TestAMachinesModelsStayClosedToTheDevicesOfAnotherDuringAnUpgrade(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	debianTree(t)
	h := newHome(t)
	studio, tower := h.newComputer("studio", 1), h.newComputer("tower", 2)
	both := &office{computers: map[string]*computer{"studio": studio, "tower": tower}}
	studio.installOllama()
	studio.root("sed -i 's/^Environment=/&OLLAMA_HOST=0.0.0.0 /' /etc/systemd/system/ollama.service")
	studio.restartOllama()
	tower.installOllama()
	tower.alice("printf 'FROM llama3.2\nSYSTEM private\n' >Modelfile && /opt/ollama/bin/ollama create diary")

	both.download(releaseProgram(t, previousRelease))
	studio.root("/home/alice/ollamamax install --take-port")
	tower.root("/home/alice/ollamamax install --join " + printedToken.FindString(studio.alice("ollamamax token create")))
	awaitResponse := func(from *computer, host, model, want string) {
		t.Helper()
		eventually(t, host+" responds with "+want, func() bool {
			text, _ := from.run("alice", "curl -s http://"+host+`:11434/api/generate -d '{"model":"`+model+`","prompt":"Hi","stream":false}'`)
			return strings.Contains(text, want)
		})
	}
	const served, hidden = `"done":true`, "model 'diary' not found"
	const studioOnLAN = "10.11.43.1"
	awaitDiaryClosedToDevices := func() {
		t.Helper()
		awaitResponse(studio, "127.0.0.1", "diary", served)
		awaitResponse(tower, studioOnLAN, "diary", hidden)
		awaitResponse(tower, studioOnLAN, "llama3.2", served)
	}
	awaitDiaryClosedToDevices()

	both.download(binary)
	text, err := tower.answering("sudo ./ollamamax install", "n")
	if err != nil || !strings.Contains(text, "port 11434 of studio without an API key") {
		t.Fatalf("got %v and\n%s\nwant the question", err, text)
	}
	awaitDiaryClosedToDevices()

	studio.root("/home/alice/ollamamax install")
	awaitDiaryClosedToDevices()

	tower.alice(cluster.ShareCommand)
	awaitResponse(tower, studioOnLAN, "diary", served)
}
