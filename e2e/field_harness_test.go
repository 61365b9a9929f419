package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// fieldServer is an Ollama or a node, as a client knows it. It has the models chat, tools and embed.
type fieldServer struct {
	url, key string
	remote   string // the name of a model that the server can pull; "" if its engines are no Ollamas
}

// outcomes is what a client saw in the checks that passed, by the name of the check.
type outcomes map[string]any

// fieldDir returns the folder that `make field` fills, or skips the test. It fails the test if the process can reach a network.
func fieldDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("OLLAMAMAX_FIELD")
	if dir == "" {
		t.Skip("needs other people's software and trained models: run `make field`")
	}
	gpus, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, gpu := range gpus {
		if gpu.Flags&net.FlagUp != 0 && gpu.Flags&net.FlagLoopback == 0 {
			t.Fatalf("other people's software must not reach the network of %s: run `make field`, which gives it only loopback", gpu.Name)
		}
	}
	return dir
}

// fieldOllama starts a real Ollama with the trained models, and returns its URL. The model tools is chat with a template for tool calls.
func fieldOllama(t *testing.T) string {
	t.Helper()
	url := startOllama(t)
	for _, model := range []string{"chat", "embed"} {
		create(t, url, model, filepath.Join(trainedDir(t), model+".gguf"))
	}
	template, err := os.ReadFile("field/tools.tmpl")
	if err != nil {
		t.Fatal(err)
	}
	createFrom(t, url, "tools", "chat", map[string]any{"template": string(template)})
	return url
}

// remoteModel starts a registry on loopback with the model sentence, and returns the name by which a server pulls it.
func remoteModel(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(remoteRegistry(t))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String() + "/library/far:v1"
}

// remoteRegistry serves the model sentence as library/far:v1.
func remoteRegistry(t *testing.T) http.Handler {
	t.Helper()
	registry, _, _ := upstreamOf(t, "far:v1", "sentence.gguf")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "http://"+r.Host+r.URL.Path) // Ollama asks where a blob is before it downloads the blob
		registry.ServeHTTP(w, r)
	})
}

// emptyEnvironment returns arguments for env that run a program in its home folder, without the variables of the test.
func emptyEnvironment(t *testing.T, home string) []string {
	t.Helper()
	bytecode := filepath.Join(fieldDir(t), "bytecode")
	return []string{"-i", "-C", home, "HOME=" + home, "TMPDIR=" + home, "PATH=/usr/bin:/bin", "PYTHONPYCACHEPREFIX=" + bytecode}
}

// runChecks runs a script in e2e/field with the packages of a lock file. Each check that fails or does not run is an error of the test.
func runChecks(t *testing.T, packages, script string, at fieldServer) outcomes {
	t.Helper()
	file, err := filepath.Abs(filepath.Join("field", script))
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	command := append(emptyEnvironment(t, t.TempDir()), "FIELD_URL="+at.url, "FIELD_KEY="+at.key, "FIELD_REMOTE="+at.remote,
		filepath.Join(fieldDir(t), packages, "bin", "python"), file)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	python := exec.CommandContext(ctx, "env", command...)
	var problems strings.Builder
	python.Stderr = &problems
	output, err := python.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, &problems)
	}
	passed := outcomes{}
	for line := range bytes.Lines(output) {
		var result struct {
			Check, Error string
			Outcome      any
		}
		if err := json.Unmarshal(line, &result); err != nil {
			t.Fatalf("%s wrote %q: %v", script, line, err)
		}
		if result.Error != "" {
			t.Errorf("%s:\n%s", result.Check, result.Error)
			continue
		}
		passed[result.Check] = result.Outcome
	}
	checks := bytes.Count(source, []byte("\n@check\n"))
	if at.remote != "" {
		checks += bytes.Count(source, []byte("\n@ollama_check\n"))
	}
	if len(passed) != checks || checks == 0 {
		t.Errorf("%d of the %d checks in %s passed", len(passed), checks, script)
	}
	return passed
}
