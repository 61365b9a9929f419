package demo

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
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// ownModelInstead is said if the demo has no trained model.
const ownModelInstead = "The demo uses its own small model, which recites one story, whatever you ask. To use your own, add --model FILE.gguf.\n"

// findModels checks the models that the user has named. Without any, it writes its own small ones, and takes the trained
// model of a checkout too.
func (d *demo) findModels() error {
	if d.small = len(d.models) == 0; d.small {
		return d.writeModels()
	}
	d.models = modelFiles(d.models)
	for _, file := range d.models {
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("find model: %w", err)
		}
	}
	// The first model's response is shown, so the reverse order of names puts "sentence" before "noise".
	slices.SortStableFunc(d.models, func(a, b string) int { return strings.Compare(modelName(b), modelName(a)) })
	return nil
}

func (d *demo) writeModels() error {
	if _, err := os.Stat(demoTrained); err == nil {
		d.models, d.trained = []string{demoTrained}, true
	} else {
		d.say("%s", ownModelInstead)
	}
	for _, name := range tinymodel.Names() {
		file := filepath.Join(d.dir, name+".gguf")
		if err := tinymodel.Write(file, tinymodel.Spec{Name: name}); err != nil {
			return err
		}
		d.models = append(d.models, file)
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
