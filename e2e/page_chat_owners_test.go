package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// TestStoredChatsStayWithTheirOwners stores chats with the web UI of previousRelease, and looks for them after an upgrade, a join and a
// restore. The node keeps its address, and the browser its profile.
func TestStoredChatsStayWithTheirOwners(t *testing.T) {
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	profile, home := t.TempDir(), homeDir(t)
	studio, other := fakeMember(t, "studio", "story"), fakeMember(t, "other")
	studio.executable = releaseProgram(t, previousRelease)
	form(t, studio)
	form(t, other)

	// visit signs in as the machine's owner and then as ann, and has each of them write or read a chat.
	visit := func(when, action, annsKey string) {
		t.Helper()
		link := regexp.MustCompile(`http\S+`).FindString(studio.expect(t, 0, "omx_once_", "ui"))
		cmd := exec.CommandContext(t.Context(), "node", "chat-owners.mjs")
		cmd.Dir = npm.dir
		cmd.Env = append(os.Environ(), "BROWSER="+chromium, "HOME="+home, "PROFILE="+profile, "LINK="+link, "KEY="+annsKey, "ACTION="+action)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", when, err, out)
		}
	}
	visit("before the upgrade", "write", studio.newKeyFor(t, "ann"))

	studio.stop(t)
	studio.executable = ""
	studio.start(t)
	studio.up(t)
	visit("after the upgrade, with a second key", "read", studio.newKeyFor(t, "ann"))

	backup := filepath.Join(t.TempDir(), "backup.json")
	studio.expect(t, 0, "", "backup", backup)
	studio.expect(t, 0, "", "user", "remove", "ann")
	studio.stop(t)
	studio.start(t, "--join", newToken(t, other))
	studio.up(t)
	testCluster{studio, other}.settled(t)
	studio.expect(t, 0, "users: 1", "restore", backup, "--yes")
	visit("after a join and a restore", "read", studio.newKeyFor(t, "ann"))
}
