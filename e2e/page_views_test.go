package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// nginxConfig serves a node three times. /ai/ is as the manual says; the others pass on a part of the Host header, or none of it.
const nginxConfig = `daemon off; master_process off; pid nginx.pid; user root root;
events {}
http {
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
  server {
    listen %[1]s;
    location /ai/ {
      proxy_pass %[2]s/;
      proxy_http_version 1.1;
      proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $remote_addr;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $http_connection;
      proxy_buffering off;
      proxy_read_timeout 1h;
      client_max_body_size 0;
    }
    proxy_http_version 1.1;
    location /no/port/ {
      proxy_pass %[2]s/;
      proxy_set_header Host $host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $http_connection;
    }
    location /no/host/ {
      proxy_pass %[2]s/;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $http_connection;
    }
  }
}
`

// startProxy runs nginx in front of a node, and returns its address.
func startProxy(t *testing.T, node string) string {
	t.Helper()
	dir, addr := t.TempDir(), freeAddr(t)
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, nginxConfig, addr, node), 0o600); err != nil {
		t.Fatal(err)
	}
	nginx := debianProgram(t, "nginx")
	start(t, nil, "env", "-i", "PATH=/usr/bin:/bin", nginx, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	eventually(t, "nginx passes requests on", func() bool { return responds("http://" + addr + "/ai/healthz") })
	return addr
}

// newKeyFor creates a key with the flags of `key create`.
func (m *member) newKeyFor(t *testing.T, user string, flags ...string) string {
	t.Helper()
	out, code := run(t, append([]string{"key", "create", "--api", m.url, "--name", user}, flags...)...)
	key := regexp.MustCompile(`omx_\w+`).FindString(out)
	if code != 0 || key == "" {
		t.Fatalf("create a key for %s: %s", user, out)
	}
	return key
}

// markup is a name that must stay text.
const markup = `<img/src=x/onerror=alert(1)>`

// registryWithAGiant serves the model "ann/small", and the manifest of "giant", which has 9 TB.
func registryWithAGiant(t *testing.T) (url string) {
	t.Helper()
	dir := t.TempDir()
	registry := registrytest.New(dir)
	weights, err := os.ReadFile(filepath.Join(engineDir(t), "noise.gguf"))
	if err != nil {
		t.Fatal(err)
	}
	_, small := registry.Add("ann/small", weights, []byte("{}"))
	_, copied := registry.Add("copied", weights, []byte("{}"))
	manifest, giant := registry.Add("giant", make([]byte, 123_456), []byte("{}"))
	files, _ := filepath.Glob(filepath.Join(dir, "manifests/*/library/giant/latest")) // the pattern is valid
	if err := errors.Join(small, copied, giant); err != nil || len(files) != 1 {
		t.Fatal(err, files)
	}
	if err := os.WriteFile(files[0], bytes.Replace(manifest, []byte(":123456"), []byte(":9000000000000"), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	return server.URL
}

// typeTheDoctorsCommandForOneModel has the doctor list three models with a single replica, and gives "third" another
// one with the command that it prints.
func typeTheDoctorsCommandForOneModel(t *testing.T, m *member) {
	t.Helper()
	lists := func(of string) (out string) {
		eventually(t, "the doctor lists "+of, func() bool {
			var code int
			out, code = run(t, "doctor", "--api", m.url)
			if (code == 0) == strings.Contains(out, "FIX ") { // the test's disk may be almost full
				t.Fatalf("exit status %d:\n%s", code, out)
			}
			return strings.Contains(out, "ok    cluster: "+of+" have only one replica")
		})
		return out
	}
	out := lists("3 models")
	t.Log(out)
	command := regexp.MustCompile(" (place third[^`]*)`").FindStringSubmatch(out)
	if command == nil {
		t.Fatal("there is no command for third")
	}
	if out, code := run(t, strings.Fields(command[1])...); code != 0 {
		t.Fatal(out)
	}
	lists("2 models")
	eventually(t, "the copy is there", func() bool { return len(nodeOf(t, m, m.name).Models) == 1 })
}

// TestModelsAndRequestsOnAPageBehindAProxy uses the web UI under another name and a path, in a real browser behind a real nginx. One of its
// two machines had models before it had OllamaMax. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestModelsAndRequestsOnAPageBehindAProxy(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	mirror := registryWithAGiant(t)
	own := startOllama(t, "sentence", "embed")
	again := map[string]any{"model": "sentence", "from": "sentence", "system": markup, "license": markup + strings.Repeat("x", 300), "stream": false}
	if code, text := ask(t, "POST", own+"/api/create", asJSON(t, again)); code != http.StatusOK {
		t.Fatal(code, text)
	}
	if code, text := ask(t, "POST", own+"/api/copy", `{"source":"embed","destination":"third"}`); code != http.StatusOK {
		t.Fatal(code, text)
	}
	studio := &member{name: "studio", dataDir: filepath.Join(t.TempDir(), "studio"), args: []string{"--engine-url", own}}
	closet := realMember(t, "closet")
	studio.models = `mirror: "` + mirror + `"`
	closet.models = studio.models
	form(t, studio, closet)
	other := startFake(t, "-model", markup+strings.Repeat("x", 100), "-token-gap", "100ms", "-length", "100000")
	if out, code := run(t, "engine", "add", other, "--name", "other", "--api", studio.url); code != 0 {
		t.Fatal(out)
	}

	llama := freeAddr(t)
	start(t, nil, fakeBinary, "-listen", llama, "-kind", "llama-server", "-model", "fixed,size=4000000000")
	eventually(t, "the llama-server responds", func() bool { return responds("http://" + llama + "/health") })
	if out, code := run(t, "engine", "add", llama, "--name", "llama", "--api", studio.url); code != 0 {
		t.Fatal(out)
	}

	typeTheDoctorsCommandForOneModel(t, closet)

	keys := map[string]string{
		"viewer":     studio.newKeyFor(t, "vera", "--role", "viewer"),
		"operator":   studio.newKeyFor(t, "olga", "--role", "operator"),
		"restricted": studio.newKeyFor(t, "rita", "--models", "embed"),
	}
	cmd := exec.CommandContext(t.Context(), "node", "views.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "PROXY="+startProxy(t, studio.url), "KEYS="+asJSON(t, keys),
		"STUDIO="+studio.url, "CLOSET="+closet.url, "OLLAMA="+own, "MARKUP="+markup)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if _, list := ask(t, "GET", studio.url+"/api/v1/models", ""); strings.Contains(list, "ann/small") {
		t.Errorf("asking where a model fits has pulled it: %s", list)
	}
}
