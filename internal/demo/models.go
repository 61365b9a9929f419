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
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// ownModelInstead is printed if the demo has no trained model.
const ownModelInstead = "The demo uses its own small model, which recites one story, whatever you ask. To use your own, add --model FILE.gguf.\n"

// findModels checks the model files that the user has named. If there are none, the demo uses its own.
func (d *demo) findModels() error {
	if len(d.models) == 0 {
		d.ownModels = true
		return d.writeModels()
	}

	d.models = modelFiles(d.models)
	for _, file := range d.models {
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("find model: %w", err)
		}
	}

	// The first model's response is shown. Sorting by name in reverse puts the tiny model "sentence", which is readable, before "noise".
	slices.SortStableFunc(d.models, func(a, b string) int { return strings.Compare(modelName(b), modelName(a)) })
	return nil
}

// writeModels writes the demo's tiny models. If the demo runs in a checkout that has the trained model, that one comes first.
func (d *demo) writeModels() error {
	if _, err := os.Stat(trainedModelFile); err == nil {
		d.models = []string{trainedModelFile}
		d.trained = true
	} else {
		d.printf("%s", ownModelInstead)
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
	f, err := sharedfile.Open(file)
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
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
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

	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if message := gjson.GetBytes(lines.Bytes(), "error"); message.Exists() {
			return errors.New(message.String())
		}
	}
	if resp.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	return lines.Err()
}
