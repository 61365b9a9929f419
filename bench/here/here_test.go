package main

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestARunMeasuresEveryRowAndLeavesNothingBehind(t *testing.T) {
	bin := t.TempDir()
	build := exec.Command("go", "build", "-C", "../..", "-o", bin, "./cmd/ollamamax", "./internal/engine/enginetest/fakeengine")
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the programs: %v\n%s", err, output)
	}
	url := startFakeEngine(t, filepath.Join(bin, "fakeengine"))

	// The wrapper records the id of each process that the run starts.
	wrapper, pids := filepath.Join(bin, "wrapper"), filepath.Join(bin, "pids")
	script := "#!/bin/sh\necho $$ >>'" + pids + "'\nexec '" + filepath.Join(bin, "ollamamax") + "' \"$@\"\n"
	if err := os.WriteFile(wrapper, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("TMPDIR", home)

	var out strings.Builder
	if err := run(t.Context(), options{url: url, model: "m", program: wrapper, rounds: 1}, &out); err != nil {
		t.Fatal(err)
	}

	const figures = 2*5 + 1
	if got := len(regexp.MustCompile(`[1-9]\d* \(`).FindAllString(out.String(), -1)); got != figures {
		t.Errorf("got %d figures, want %d:\n%s", got, figures, &out)
	}
	if left, _ := os.ReadDir(home); len(left) > 0 {
		t.Errorf("got %v in the home and the temporary folder, want nothing", left)
	}
	started, err := os.ReadFile(pids)
	if err != nil {
		t.Fatal(err)
	}
	for pid := range strings.FieldsSeq(string(started)) {
		if exec.Command("sh", "-c", "kill -0 "+pid).Run() == nil {
			t.Errorf("process %s still runs, want it ended", pid)
		}
	}
}

func startFakeEngine(t *testing.T, program string) (url string) {
	engine := exec.CommandContext(t.Context(), program, "-model", "m", "-slots", "4", "-first-token", "10ms", "-token-gap", "10ms")
	output, err := engine.StdoutPipe()
	if err == nil {
		err = engine.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Wait() }) // it reports the kill as an error

	line, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		t.Fatalf("read the fake engine's address: %v", err)
	}
	return "http://" + strings.TrimSpace(strings.TrimPrefix(line, "listening on"))
}

func TestAWrongURLOrModelIsExplained(t *testing.T) {
	showing := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/api/show" {
				w.WriteHeader(status)
			}
			io.WriteString(w, body)
		}
	}
	node := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Ollamamax-Node", "pc") }

	for name, c := range map[string]struct {
		server      http.HandlerFunc
		model, want string
	}{
		"no model named": {showing(200, `{}`), "", "MODEL="},
		"another server": {http.NotFound, "m", "no Ollama responds"},
		"a node":         {node, "m", "is an OllamaMax node"},
		"unknown model":  {showing(404, `{}`), "m", `has no model "m"`},
		"an embedder":    {showing(200, `{"capabilities":["embedding"]}`), "m", "choose a chat model"},
		"a cloud model":  {showing(200, `{"capabilities":["completion"],"remote_host":"example"}`), "m", "choose a local one"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(c.server)
			defer server.Close()
			err := run(t.Context(), options{url: server.URL, model: c.model}, io.Discard)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want an error with %q", err, c.want)
			}
		})
	}
}

func TestKeepAlivesAreNotTimedAsTokens(t *testing.T) {
	const keepAlive, token = `{"message":{"content":""}}`, `{"message":{"thinking":"a"}}`
	synctest.Test(t, func(t *testing.T) {
		stream, engine := io.Pipe()
		go func() {
			defer engine.Close()
			for _, record := range []string{keepAlive, keepAlive, token, keepAlive, token, `{"done":true,"prompt_eval_count":7}`} {
				time.Sleep(time.Second)
				io.WriteString(engine, record)
			}
		}()

		got, err := readStream(stream, time.Now(), nil)
		want := reply{firstToken: 3 * time.Second, longestPause: 2 * time.Second, total: 6 * time.Second, promptTokens: 7}
		if got != want || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	})
}

func TestTheTableComparesMedians(t *testing.T) {
	row := scenarios[0].row
	var rounds []round
	for _, ms := range [][2]time.Duration{{900, 50}, {100, 10}, {200, 70}} {
		rounds = append(rounds, round{alone: turn{row: ms[0] * time.Millisecond}, node: turn{row: ms[1] * time.Millisecond}})
	}

	want := "| " + row + " | 200 (100 – 900) | 50 (10 – 70) | 0.25 |"
	if got := table(rounds); !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
		t.Errorf("got\n%s\nwant the row %s", got, want)
	}
}
