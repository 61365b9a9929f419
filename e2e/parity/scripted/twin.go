package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/tidwall/gjson"
)

// twinWords is how many of a twin's first tokens are ordinary words; see e2e/field/gpu/model.py.
const twinWords = 3800

// twin is a real llama-server with a tiny model, which processes every prompt and response too. A hybrid or sliding-window model can go
// back only to a checkpoint. With a twin of the same kind, llama.cpp's own rules decide what is cached, and nothing imitates them.
//
// A twin ends each request long before the paced runner does, so it stands only for a runner with one slot.
type twin struct{ address string }

// startTwin runs the model that SCRIPTED_TWIN names, with the runner's context window and batch size. It returns nil if that is not set.
func startTwin(program string, runnerArgs []string, window int) (*twin, error) {
	model := os.Getenv("SCRIPTED_TWIN")
	if model == "" {
		return nil, nil
	}
	if argument(runnerArgs, "-np") != "1" {
		return nil, errors.New("SCRIPTED_TWIN needs OLLAMA_NUM_PARALLEL=1")
	}

	const host = "127.0.0.3" // see load
	args := []string{"--model", filepath.Base(model), "--host", host, "--threads", "1", "--flash-attn", "off", "-c", strconv.Itoa(window)}
	for _, name := range []string{"--port", "-np", "-b", "-ub"} {
		if value := argument(runnerArgs, name); value != "" {
			args = append(args, name, value)
		}
	}

	// Ollama must not read the twin's log, and the twin must not see the simulated GPU.
	command := exec.Command(program, args...)
	command.Dir = filepath.Dir(model)
	command.Env = []string{"PATH=" + os.Getenv("PATH")}

	t := &twin{address: net.JoinHostPort(host, argument(args, "--port"))}
	keepRunning(command, t.address)
	return t, nil
}

// complete makes the twin generate a response, and returns how many of the prompt's tokens were cached.
// With isCutOff, the response ends at its limit, so that its last token never enters the cache.
func (t *twin) complete(prompt, response []int, isCutOff bool) (cached int) {
	words := make([]int, len(prompt))
	for i, id := range prompt {
		words[i] = id % twinWords
	}
	grammar := `root ::= ""`
	for _, id := range response {
		grammar += fmt.Sprintf(" <[%d]>", id%twinWords)
	}
	limit := len(response)
	if !isCutOff {
		limit++
	}

	result, err := t.post(object{"prompt": words, "grammar": grammar, "n_predict": limit, "temperature": 0, "cache_prompt": true})
	if err != nil {
		log.Fatal("ask the twin: ", err)
	}
	if generated := int(result.Get("timings.predicted_n").Int()); generated != limit {
		log.Fatalf("the twin generated %d tokens, want %d: %.300s", generated, limit, result.Raw)
	}
	return int(result.Get("timings.cache_n").Int())
}

// twinClient opens a connection for each request, because llama-server may close an idle one just when it is used again.
var twinClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func (t *twin) post(request object) (gjson.Result, error) {
	body, _ := json.Marshal(request) // only plain values
	response, err := twinClient.Post("http://"+t.address+"/completion", "application/json", bytes.NewReader(body))
	if err != nil {
		return gjson.Result{}, err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	return gjson.ParseBytes(text), err
}
