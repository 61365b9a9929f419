package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/input"
)

// findEngineAndModels finds the ollama program and the model files.
func (d *demo) findEngineAndModels() error {
	var err error
	if d.program, err = os.Executable(); err != nil {
		return fmt.Errorf("find own program: %w", err)
	}
	d.engine = input.Path(d.engine)
	given := d.engine
	if given == "" {
		if d.engine, err = exec.LookPath("ollama"); err != nil || !newEnough(d.engine) {
			d.engine = demoEngine
		}
	}
	if d.engine, err = exec.LookPath(d.engine); err != nil && given != "" {
		return fmt.Errorf("--engine-command %s: %w", given, errors.Unwrap(err))
	} else if err != nil {
		return fmt.Errorf("no ollama on the PATH and none at %s: run `make engine`, or name one with --engine-command", demoEngine)
	}
	if d.engine, err = filepath.Abs(d.engine); err != nil {
		return fmt.Errorf("find engine: %w", err)
	}
	return d.findModels()
}

// ownModelInstead ends a sentence that says why the demo has no trained model.
const ownModelInstead = "so the demo uses its own small model. That model recites one story, whatever you ask.\n"

// findModels checks the models that the user has named. Without any, it takes the trained model and the project's own ones.
func (d *demo) findModels() error {
	d.small = len(d.models) == 0
	if d.models = modelFiles(d.models); d.small {
		d.models, _ = filepath.Glob(demoModels) // fails only for a malformed pattern
	}
	for _, file := range d.models {
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("find model: %w", err)
		}
	}
	// Users see the answer of the first model, so the one that writes sentences comes before noise.
	slices.SortStableFunc(d.models, func(a, b string) int { return strings.Compare(modelName(b), modelName(a)) })
	if !d.small {
		return nil
	}
	switch _, err := os.Stat(demoTrained); {
	case err == nil:
		d.models, d.trained = slices.Insert(d.models, 0, demoTrained), true
	case len(d.models) == 0:
		return fmt.Errorf("no model at %s: run `make engine`, or name one with --model FILE.gguf", demoModels)
	default:
		d.say("The trained model has not been downloaded (`make trained` does that), %s", ownModelInstead)
	}
	return nil
}

// modelFiles returns the files that the values of --model name. A value may be a list with commas, unless a file has that whole name.
func modelFiles(values []string) (files []string) {
	for _, value := range values {
		names := []string{value}
		if _, err := os.Stat(input.Path(value)); err != nil {
			names = strings.Split(value, ",")
		}
		for _, name := range names {
			files = append(files, input.Path(name))
		}
	}
	return files
}

// newEnough reports whether an ollama program has version 0.30 or later. These run llama-server as a child process.
func newEnough(ollama string) bool {
	text, err := exec.Command(ollama, "--version").CombinedOutput()
	if err != nil {
		return false
	}
	found := regexp.MustCompile(`version is (\d+)\.(\d+)`).FindAllSubmatch(text, -1)
	if len(found) == 0 {
		return false
	}
	last := found[len(found)-1] // the program's own version; a running server's version comes before it
	major, _ := strconv.Atoi(string(last[1]))
	minor, _ := strconv.Atoi(string(last[2]))
	return major > 0 || minor >= 30
}

func modelName(file string) string {
	return strings.ToLower(strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)))
}

// createModel creates a model from a file through Ollama's API, as `ollama create` does.
func createModel(ctx context.Context, url, name, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return fmt.Errorf("read model: %w", err)
	}
	defer f.Close()
	sum := sha256.New()
	size, err := io.Copy(sum, f)
	if err != nil {
		return fmt.Errorf("read model: %w", err)
	}
	digest := "sha256:" + hex.EncodeToString(sum.Sum(nil))
	if err := post(ctx, url+"/api/blobs/"+digest, io.NewSectionReader(f, 0, size)); err != nil {
		return fmt.Errorf("send model %s: %w", name, err)
	}
	body, err := json.Marshal(map[string]any{"model": name, "files": map[string]string{filepath.Base(file): digest}})
	if err != nil {
		return err
	}
	if err := post(ctx, url+"/api/create", bytes.NewReader(body)); err != nil {
		return fmt.Errorf("create model %s: %w", name, err)
	}
	return nil
}

// post sends a request and reads the whole response. Any line of the response may contain an error.
func post(ctx context.Context, url string, body io.Reader) error {
	ctx, cancel := context.WithTimeout(ctx, demoStartLimit)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, body)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if message := gjson.GetBytes(lines.Bytes(), "error"); message.Exists() {
			return errors.New(message.String())
		}
	}
	if resp.StatusCode >= 400 {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	return nil
}
