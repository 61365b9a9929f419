package e2e

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// planted is part of every name, prompt and secret that the tests of reports choose.
const planted = "zq9x"

const plantedSettings = `
node: {labels: {zq9xroom: zq9xattic}}
p2p: {mdns: false}
api: {cors: {allowed_origins: ["https://zq9x.example", "http://192.0.2.77:3000"]}}
models: {replicas: 1, mirror: "%[1]s"}
engine: {env: {HF_TOKEN: zq9xenv, OLLAMA_DEBUG: "2"}}
schedule: {weights: {zq9xgone: 2}}
sleep: {command: ["true", zq9xargument]}
fault: {webhook: "%[1]s/zq9xhook?token=zq9xquery"}
telemetry: {log_requests: true, traces: {endpoint: "%[1]s/zq9xpath", headers: {authorization: zq9xheader}}}
`

// checkReport asks a member for a report. It must have no secret, and each of the expected files must have its text.
func checkReport(t *testing.T, m *member, secrets []string, want map[string]string) {
	t.Helper()
	file, began := filepath.Join(t.ArtifactDir(), fmt.Sprint(time.Now().UnixMilli(), ".zip")), time.Now()
	output := m.expect(t, 0, "Nothing was uploaded", "report", file, "--data-dir", m.dataDir)
	t.Logf("after %v: %s", time.Since(began), output)
	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	for _, f := range archive.File {
		text, err := fs.ReadFile(archive, f.Name)
		if err != nil || len(text) > 1<<20 {
			t.Fatalf("%s: %d bytes, %v", f.Name, len(text), err)
		}
		for line := range strings.Lines(strings.ToLower(f.Name + "\n" + string(text))) {
			for _, secret := range append(secrets, planted, "192.0.2.77", "12D3KooW") {
				if strings.Contains(line, strings.ToLower(secret)) {
					t.Errorf("%s has %.20s: %s", f.Name, secret, line)
				}
			}
		}
	}
	for name, part := range want {
		if text, _ := fs.ReadFile(archive, name); !strings.Contains(string(text), part) {
			t.Errorf("%s lacks %q: %.2000s", name, part, text)
		}
	}
}

// quotingMember has an engine with a password. Its responses break off with an error that quotes the prompt.
func quotingMember(t *testing.T, name string) *member {
	m := fakeMember(t, name, "quoting")
	fake, _ := url.Parse(m.engine)
	mux := http.NewServeMux()
	mux.Handle("/", readFirst(httputil.NewSingleHostReverseProxy(fake)))
	mux.HandleFunc("/api/generate", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/x-ndjson")
		fmt.Fprintln(w, `{"error":"an error was encountered while running the model: CUDA error: out of memory at zq9xprompt"}`)
	})
	engine := httptest.NewServer(mux)
	t.Cleanup(engine.Close)
	m.args = []string{"--engine-url", strings.Replace(engine.URL, "//", "//zq9xlogin:zq9xpassword@", 1)}
	return m
}

func TestAReportHasAllNodesAndACrashButNoSecret(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	sink := httptest.NewServer(http.NotFoundHandler())
	defer sink.Close()
	a, b, c := realMember(t, "a-zq9x"), quotingMember(t, "b-zq9x"), quotingMember(t, "c-zq9x")
	a.args = append(a.args, "--config", backupFile(t, fmt.Sprintf(plantedSettings, sink.URL)))
	a.dataDir = filepath.Join(t.TempDir(), "home", "zq9xaccount", "data")
	form(t, a, b, c)
	key := regexp.MustCompile(`omx_\w+`).FindString(a.expect(t, 0, "omx_", "key", "create", "--name", "zq9xuser"))
	token := b.Args[len(b.Args)-1]
	secrets := []string{key[4:], token[len(token)-30:]}
	create(t, a.url, "m", filepath.Join(engineDir(t), "sentence.gguf"))
	generate := func(model string) {
		body := `{"model":"` + model + `","prompt":"zq9xprompt","options":{"num_predict":4}}`
		ask(t, "POST", a.url+"/api/generate", body, "Authorization", "Bearer "+key)
	}
	generate("m")
	eventually(t, "an incident quotes the prompt", func() bool {
		generate("quoting")
		time.Sleep(time.Second)
		_, faults := ask(t, "GET", a.url+"/api/v1/faults", "")
		return strings.Contains(faults, "zq9xprompt")
	})
	if !strings.Contains(a.output.String(), "zq9xprompt") {
		t.Fatal("the node's own log lacks the prompt, so this test proves nothing")
	}
	a.expect(t, 1, "admin", "report", "-", "--token", key)
	a.expect(t, 1, "name another FILE", "report", backupFile(t, "mine"))
	a.expect(t, 0, "PK\x03\x04", "report", "-")
	a.expect(t, 1, `{"status":"ok","where":"a-zq9x"`, "doctor", "--json")
	checkReport(t, a, secrets, map[string]string{
		"versions.json": "ollama 0.", "doctor.json": `"where": "node-3"`, "incidents.json": "out of memory", "network.json": "node-2",
		"node-1/settings.json": "HF_TOKEN", "node-1/log.jsonl": `"caller":"user-`, "node-2/log.jsonl": `"joined"`,
		"node-2/goroutines.txt": "node.(*Node).Run", "node-3/hardware.json": "nvidia-smi",
	})

	if err := a.Process.Signal(syscall.SIGABRT); err != nil {
		t.Fatal(err)
	}
	<-a.exited
	checkReport(t, a, secrets, map[string]string{
		"this-machine/crash.txt": "SIGABRT", "this-machine/log.jsonl": `"serving"`, "this-machine/hardware.json": "detected",
	})

	inflate(t, filepath.Join(a.dataDir, "diagnostics", "log.jsonl"))
	checkReport(t, a, secrets, map[string]string{"this-machine/log.jsonl": "the last line"})
	a.start(t)
	a.up(t)
	testCluster{a, b, c}.settled(t)
	c.freeze(t)
	defer c.kill()
	checkReport(t, b, secrets, map[string]string{
		"node-1/crash.txt": "node.(*Node).Run(...)", "node-1/log.jsonl": "previous run crashed", "missing.json": "node-3",
	})
	checkReport(t, c, secrets, map[string]string{"this-machine/log.jsonl": `"joined"`})
}

func TestLaunchdsLogIsRotatedEvenIfTheServiceCannotStart(t *testing.T) {
	testenv.Tier(t, "e2e")
	home := t.TempDir()
	log := inflate(t, filepath.Join(home, "Library", "Logs", "ollamamax.log"))
	cmd := exec.Command(binary, "serve", "--config", filepath.Join(home, "missing.yaml"))
	cmd.Env, cmd.Stderr = []string{"HOME=" + home}, log
	_ = cmd.Run()
	if info, err := log.Stat(); err != nil || info.Size() == 0 || info.Size() > 1000 {
		t.Errorf("the log should have only the error: %+v, %v", info, err)
	}
}

// inflate makes a log a sparse file of 10 GB, which stays open for appending.
func inflate(t *testing.T, path string) *os.File {
	t.Helper()
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	if err := f.Truncate(10e9); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(f, "\n"+`{"msg":"the last line"}`)
	return f
}

func TestAReportIncludesANodeWithoutAnEngine(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a := fakeMember(t, "a", "m")
	bare := &member{name: "bare", dataDir: filepath.Join(t.TempDir(), "bare"), args: []string{"--engine", "none"}}
	form(t, a)
	bare.start(t, "--join", newToken(t, a))
	bare.up(t)
	checkReport(t, a, nil, map[string]string{"versions.json": "no engine"})
}
