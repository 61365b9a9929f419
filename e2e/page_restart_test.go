package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// A node on localhost still responds after the session has ended, but leaves out what only an admin may see.
func TestTheWebUISaysThatARestartEndedItsSession(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	m := fakeMember(t, "studio", "story")
	form(t, m)
	link := regexp.MustCompile(`http\S+`).FindString(m.expect(t, 0, "omx_once_", "ui"))

	cmd := exec.CommandContext(t.Context(), "node", "restart.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+link, "BROWSER="+chromium, "HOME="+homeDir(t),
		"PID="+strconv.Itoa(m.Process.Pid), "AGAIN="+asJSON(t, m.Args))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
