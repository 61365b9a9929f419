package e2e

import (
	"bytes"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// TestTheWebUISaysWhyAPullHasFailed pulls from a registry that sends wrong bytes. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestTheWebUISaysWhyAPullHasFailed(t *testing.T) {
	testenv.Tier(t, "browser")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	registry := registrytest.New(t.TempDir())
	if _, err := registry.Add("broken", bytes.Repeat([]byte("a"), 100_000), []byte(`{}`)); err != nil {
		t.Fatal(err)
	}
	registry.Set(registrytest.Faults{Lie: true})
	mirror := httptest.NewServer(registry)
	t.Cleanup(mirror.Close)

	studio, _ := folderMember(t, "studio", `mirror: "`+mirror.URL+`"`)
	studio = form(t, studio)[0]
	link, code := run(t, "ui", "--api", studio.url)
	if code != 0 {
		t.Fatal(link)
	}
	cmd := exec.CommandContext(t.Context(), "node", "failed-pull.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "LINK="+strings.Fields(link)[0])
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
