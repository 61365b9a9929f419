package e2e

import (
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestSettingsAndANodesPageChangeWhatTheNodeUses uses each type of control in a real browser, and reads the result from the
// configuration of another node. With OLLAMAMAX_SHOTS=DIR it saves a picture of everything that it checks.
func TestSettingsAndANodesPageChangeWhatTheNodeUses(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	studio := tuned(t, "studio", "schedule: {availability: {not_during: ['Sun 03:00-03:01']}}\n", "-model", "story")
	tower := tuned(t, "tower", "", "-model", "small,size=700000000", "-model", "large,size=9000000000")
	form(t, studio, tower)
	proxy := httptest.NewServer(readFirst(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: studio.api})))
	defer proxy.Close() // behind a proxy, the UI asks for an API key
	cmd := exec.CommandContext(t.Context(), "node", "settings.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "GIVEN="+asJSON(t, map[string]string{
		"node":     proxy.URL,
		"admin":    studio.newKeyFor(t, "maya", "--role", "administrator"),
		"operator": studio.newKeyFor(t, "olga", "--role", "operator"),
		"markup":   markup,
	}))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
