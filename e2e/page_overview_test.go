package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The script invents the feed, so the node only serves the files and the session.
func TestTheOverviewIsCalmAtNightAndWarnsOfFaults(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	nas := fakeMember(t, "nas", "small")
	form(t, nas)

	browseAsOwner(t, nas, "overview.mjs")
}

func TestTheWebUIOfASingleNodeHidesWhatNeedsTwo(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	studio := fakeMember(t, "studio", "story")

	// The harness would otherwise set models.replicas, and a setting that is set stays visible.
	studio.models = `mirror: "http://` + freeAddr(t) + `"`
	form(t, studio)
	browseAsOwner(t, studio, "single-node.mjs", "NODES=1")

	tower := fakeMember(t, "tower", "story")
	tower.start(t, "--join", newToken(t, studio))
	tower.up(t)
	testCluster{studio, tower}.settled(t)
	browseAsOwner(t, studio, "single-node.mjs", "NODES=2")
}

// With OLLAMAMAX_SHOTS=DIR the test saves each view.
func TestEveryViewSuitsAPhoneAndAWideScreenInBothThemes(t *testing.T) {
	testenv.Tier(t, "browser", "figures")
	t.Parallel()
	studio, tower := fakeMember(t, "studio", "story"), fakeMember(t, "tower", "story")
	studio.models = `mirror: "` + registryWithAGiant(t) + `"`
	tower.models = studio.models
	form(t, studio, tower)

	browseAsOwner(t, studio, "looks.mjs")
}

// browseAsOwner runs a browser script with a link from `ollamamax ui`.
func browseAsOwner(t *testing.T, m *member, script string, env ...string) {
	t.Helper()
	chromium := browser(t)
	npm := newNPMClients(t)
	link := regexp.MustCompile(`http\S+`).FindString(m.expect(t, 0, "omx_once_", "ui"))

	cmd := exec.CommandContext(t.Context(), "node", script)
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+link, "BROWSER="+chromium, "HOME="+homeDir(t))
	cmd.Env = append(cmd.Env, env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
