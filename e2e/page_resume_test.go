package e2e

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheChatNeverRepeatsText kills the entry node in the middle of a response, with a real Ollama's open and closed template.
// The API key has no request to spare.
func TestTheChatNeverRepeatsText(t *testing.T) {
	testenv.Tier(t, "browser")
	besideOthers(t)
	chromium, npm, ollama := browser(t), newNPMClients(t), scriptedOllama(t, newest(t))
	for _, f := range families[:2] {
		t.Run(f.name, func(t *testing.T) {
			m := &scriptedMachine{family: f, accidents: []accident{{thinks: true, words: 9, after: "w4"}}, dies: true, diesOnce: true}
			m.start(t, "a", ollama, "access: {mode: required}\n")
			m.member.start(t)
			m.up(t)
			key := strings.TrimSpace(m.expect(t, 0, "omx_", "key", "create", "--name", "ann", "--limit", "1/d"))

			cmd := exec.CommandContext(t.Context(), "node", "chat-resume.mjs")
			cmd.Dir = npm.dir
			cmd.Env = append(os.Environ(), "NODE_URL="+m.url, "KEY="+key, "BROWSER="+chromium, "HOME="+homeDir(t),
				"PID="+strconv.Itoa(m.Process.Pid), "AGAIN="+asJSON(t, m.Args), "CLOSED="+asJSON(t, f.closes),
				"DATA="+m.dataDir, "SHOTS="+os.Getenv("OLLAMAMAX_SHOTS"))
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}
