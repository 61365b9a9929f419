package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheChatKeepsItsRules runs three tables in a real browser: the chat shows what the model wrote, the model gets what the chat
// shows, and tabs agree.
func TestTheChatKeepsItsRules(t *testing.T) {
	testenv.Tier(t, "browser")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	studio, engine, keys := scriptedChatNode(t)
	keys["kid"] = strings.TrimSpace(studio.expect(t, 0, "omx_", "key", "create", "--name", "kid", "--limit", "1/d"))

	for _, table := range []string{"shows", "sends", "tabs"} {
		t.Run(table, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "node", "chat-"+table+".mjs")
			cmd.Dir = npm.dir
			cmd.Env = append(os.Environ(), "NODE_URL="+studio.url, "ENGINE="+engine, "KEYS="+asJSON(t, keys), "BROWSER="+chromium, "HOME="+homeDir(t))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}
