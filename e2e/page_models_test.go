package e2e

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// TestModelsAreMaintainedInTheWebUI starts with an empty cluster of three nodes. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestModelsAreMaintainedInTheWebUI(t *testing.T) {
	testenv.Tier(t, "browser")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	registry := registrytest.New(t.TempDir())
	routes := http.NewServeMux()
	routes.Handle("/", registry)
	routes.HandleFunc("POST /publish/{model}/{weights}/{config}", func(w http.ResponseWriter, r *http.Request) {
		weights := bytes.Repeat([]byte(r.PathValue("weights")), 2_400_000)
		if _, err := registry.Add(r.PathValue("model"), weights, []byte(`{"v":"`+r.PathValue("config")+`"}`)); err != nil {
			t.Error(err)
		}
	})
	routes.HandleFunc("POST /slow", func(http.ResponseWriter, *http.Request) { registry.Set(registrytest.Faults{BytesPerSecond: 20_000}) })
	routes.HandleFunc("POST /hang", func(http.ResponseWriter, *http.Request) { registry.Set(registrytest.Faults{StallAfter: 100_000}) })
	routes.HandleFunc("POST /fast", func(http.ResponseWriter, *http.Request) { registry.Set(registrytest.Faults{}) })
	mirror := httptest.NewServer(routes)
	t.Cleanup(mirror.Close)

	settings := `replicas: 2, mirror: "` + mirror.URL + `"}` + "\nnode: {always_on: true}\nschedule: {aliases: {from-file: [gemma4]}"
	var members []*member
	engines, pids := map[string]string{}, map[string]int{}
	for _, name := range []string{"studio", "tower", "mini"} {
		m, _ := folderMember(t, name, settings)
		members = append(members, m)
		engines[name] = m.engine
	}
	for _, m := range form(t, members...) {
		pids[m.name] = m.Process.Pid
	}
	studio := members[0]
	link, code := run(t, "ui", "--api", studio.url)
	if code != 0 {
		t.Fatal(link)
	}
	cmd := exec.CommandContext(t.Context(), "node", "models.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "LINK="+strings.Fields(link)[0], "REGISTRY="+mirror.URL,
		"ENGINES="+asJSON(t, engines), "PIDS="+asJSON(t, pids))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
