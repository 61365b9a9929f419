package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"
	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestARealOllamaThatIsOnlySlowAnswersEverybody repeats tests of internal/clustertest/ordinary with a real Ollama and the built program.
// The engine alone would answer all these requests, so the node must too.
func TestARealOllamaThatIsOnlySlowAnswersEverybody(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	tests := map[string]func(t *testing.T){}
	for promise, live := range map[string]func(engine *slowDisk, entry string) error{
		"five people wait for long answers": func(_ *slowDisk, entry string) error {
			var users errgroup.Group
			for range 5 {
				users.Go(func() error { return streamAndLeave(context.Background(), entry, 4500*time.Millisecond, func() {}) })
			}
			return users.Wait()
		},
		"somebody uses the engine directly": func(engine *slowDisk, entry string) error {
			var users errgroup.Group
			users.Go(func() error { return streamDirectlyAndLeave(engine.url, 13*time.Second) })
			time.Sleep(time.Second)
			users.Go(func() error { return short(entry, "noise") })
			return users.Wait()
		},
		"another model is loaded first": func(engine *slowDisk, entry string) error {
			if err := errors.Join(short(engine.url, "noise", `"keep_alive":0`), engine.slow()); err != nil { // the model is to be loaded again, behind the other
				return err
			}
			var users errgroup.Group
			users.Go(func() error { return short(engine.url, "sentence") })
			time.Sleep(time.Second)
			users.Go(func() error { return short(entry, "noise") })
			return users.Wait()
		},
	} {
		tests[promise] = func(t *testing.T) {
			engine := startSlowDisk(t)
			_, node := startReadyNode(t, "--engine-url", engine.url)
			for range 4 { // the model has answered before
				if err := short(node, "noise"); err != nil {
					t.Fatal(err)
				}
			}
			if err := live(engine, node); err != nil {
				t.Error(err)
			}
		}
	}
	atOnce(t, tests)
}

// short asks for a short response and checks that it is complete.
func short(url, model string, more ...string) error {
	body := fmt.Sprintf(`{"model":%q,"prompt":"Hello","stream":false,"options":{"num_predict":8,"num_thread":1}%s}`, model, strings.Join(append([]string{""}, more...), ","))
	resp, err := client.Post(url+"/api/generate", "application/json", strings.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	line, err := bufio.NewReader(resp.Body).ReadString('\n')
	if resp.StatusCode != http.StatusOK || !gjson.Get(line, "done").Bool() {
		return fmt.Errorf("%s answers %d %s (%v)", model, resp.StatusCode, line, err)
	}
	return nil
}

// streamDirectlyAndLeave is streamAndLeave with an Ollama, which can hang for ever after a plain disconnect. See
// internal/engine/disconnect.go.
func streamDirectlyAndLeave(url string, lasts time.Duration) error {
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }}
	return streamAndLeave(httptrace.WithClientTrace(context.Background(), trace), url, lasts, func() {
		_, _ = conn.Write([]byte("\r\n")) // a broken connection has ended the response anyway
		time.Sleep(500 * time.Millisecond)
	})
}

// streamAndLeave asks for an endless response, and leaves the given time after the first word.
func streamAndLeave(ctx context.Context, url string, lasts time.Duration, beforeLeaving func()) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/api/generate",
		strings.NewReader(`{"model":"noise","prompt":"Hello","options":{"num_predict":-1,"num_thread":1,"temperature":1}}`))
	if err != nil {
		return err
	}
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var first time.Time
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if gjson.GetBytes(lines.Bytes(), "response").String() == "" {
			return fmt.Errorf("instead of an answer comes %d %s", resp.StatusCode, lines.Text())
		}
		if first.IsZero() {
			first = time.Now()
		}
		if time.Since(first) >= lasts {
			beforeLeaving()
			return nil
		}
	}
	return errors.New("the answer is cut")
}

// slowDisk is a real Ollama that can be told to take 18 s longer for the next load.
type slowDisk struct{ url, marker string }

func (d *slowDisk) slow() error { return os.WriteFile(d.marker, nil, 0o600) }

// startSlowDisk runs an Ollama with a llama-server that can be told to start slowly.
func startSlowDisk(t *testing.T) *slowDisk {
	t.Helper()
	program, marker := slowOllama(t)
	dir, addr := t.TempDir(), freeAddr(t)
	d := &slowDisk{url: "http://" + addr, marker: marker}
	start(t, []string{"HOME=" + dir, "OLLAMA_MODELS=" + filepath.Join(dir, "models"), "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1"}, program, "serve")
	eventually(t, "Ollama answers", func() bool { return responds(d.url + "/api/version") })
	for _, model := range []string{"noise", "sentence"} {
		create(t, d.url, model, filepath.Join(engineDir(t), model+".gguf"))
	}
	return d
}

// slowOllama copies Ollama. The copy loads the next model 18 s later if the file marker exists, and removes this file.
func slowOllama(t *testing.T) (program, marker string) {
	t.Helper()
	engine, err := filepath.Abs(engineDir(t))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	program, marker = filepath.Join(dir, "bin", "ollama"), filepath.Join(dir, "slow")
	lib := filepath.Join(dir, "lib", "ollama")
	script := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *--model*) rm '%s' && sleep 18 ;; esac\nexec '%s' \"$@\"\n", marker, filepath.Join(engine, "lib", "ollama", "llama-server"))
	err = errors.Join(os.MkdirAll(lib, 0o700), os.MkdirAll(filepath.Dir(program), 0o700), copyProgram(newest(t), program),
		os.WriteFile(filepath.Join(lib, "llama-server"), []byte(script), 0o700), os.Symlink(filepath.Join(engine, "lib", "ollama", "llama-quantize"), filepath.Join(lib, "llama-quantize")))
	if err != nil {
		t.Fatal(err)
	}
	return program, marker
}
