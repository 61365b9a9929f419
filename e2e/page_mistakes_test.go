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

// TestTheWebUIExplainsRolesMistakesAndEndedSessions runs the table of cases in mistakes.mjs. OLLAMAMAX_CASES=REGEXP chooses some,
// and OLLAMAMAX_SHOTS=DIR saves pictures.
func TestTheWebUIExplainsRolesMistakesAndEndedSessions(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	studio := tuned(t, "studio", "", "-model", "story", "-model", "llama3.2:3b")
	form(t, studio)
	old := tuned(t, "old", "") // another cluster, whose backup has a user to restore
	form(t, old)
	proxy := httptest.NewServer(readFirst(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: studio.api})))
	defer proxy.Close() // behind a proxy, the UI asks for an API key

	cmd := exec.CommandContext(t.Context(), "node", "mistakes.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "NODE_URL="+proxy.URL,
		"ADMIN="+studio.newKeyFor(t, "maya", "--role", "administrator"),
		"OLD_CLUSTER=http://"+old.api, "OLD_ADMIN="+old.newKeyFor(t, "rita", "--role", "administrator"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
