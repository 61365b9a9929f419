package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"
)

// ollama is the user's Ollama, with the model to measure.
type ollama struct {
	url, model    string
	hasTools      bool
	tokensPerWord float64
	description   string // for the head of the table
}

// findOllama checks that an Ollama has the model, and measures how it tokenizes our words.
func findOllama(ctx context.Context, url, model string) (*ollama, error) {
	if model == "" {
		return nil, errors.New("name a model that `ollama list` shows, as in `make bench-here MODEL=llama3.1`")
	}
	if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	o := &ollama{url: strings.TrimSuffix(url, "/"), model: model, tokensPerWord: 1}

	version, err := o.version(ctx)
	if err != nil {
		return nil, err
	}
	if err := o.readCapabilities(ctx); err != nil {
		return nil, err
	}

	const words = 300
	c := o.client(o.url, 0)
	if err := c.load(ctx); err != nil {
		return nil, err
	}
	response, err := c.chat(ctx, request{messages: c.question(words), limit: 1})
	if err != nil {
		return nil, err
	}
	o.tokensPerWord = max(float64(response.promptTokens)/words, 1)

	o.description = fmt.Sprintf("Ollama %s with %s%s.", version, model, o.placement(ctx))
	return o, nil
}

func (o *ollama) version(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	var body struct{ Version string }
	header, err := call(ctx, o.url+"/api/version", nil, &body)
	switch {
	case header.Get("X-Ollamamax-Node") != "":
		return "", fmt.Errorf("%s is an OllamaMax node: set URL to its Ollama, which is at http://127.0.0.1:11433 if the node has taken port 11434", o.url)
	case err != nil:
		return "", fmt.Errorf("no Ollama responds at %s: start it, or set URL to its address: %w", o.url, err)
	}
	return body.Version, nil
}

func (o *ollama) readCapabilities(ctx context.Context) error {
	var show struct {
		Capabilities []string
		RemoteHost   string `json:"remote_host"`
	}
	_, err := call(ctx, o.url+"/api/show", map[string]string{"model": o.model}, &show)
	failure, _ := errors.AsType[*statusError](err)
	switch {
	case failure != nil && failure.status == http.StatusNotFound:
		return fmt.Errorf("this Ollama has no model %q: choose one that `ollama list` shows", o.model)
	case err != nil:
		return err
	case show.RemoteHost != "" || strings.HasSuffix(o.model, "cloud"):
		return fmt.Errorf("%s is a cloud model: choose a local one", o.model)
	case !slices.Contains(show.Capabilities, "completion"):
		return fmt.Errorf("%s generates no text: choose a chat model", o.model)
	}
	o.hasTools = slices.Contains(show.Capabilities, "tools")
	return nil
}

// loadedModel is an entry of /api/ps.
type loadedModel struct {
	Name   string
	Size   int64
	VRAM   int64 `json:"size_vram"`
	Window int   `json:"context_length"`
}

// loaded returns the model's entry in /api/ps, or nil.
func (o *ollama) loaded(ctx context.Context) (*loadedModel, error) {
	var list struct{ Models []*loadedModel }
	_, err := call(ctx, o.url+"/api/ps", nil, &list)
	for _, m := range list.Models {
		if strings.EqualFold(m.Name, o.model) || strings.EqualFold(m.Name, o.model+":latest") {
			return m, nil
		}
	}
	return nil, err
}

// placement says how Ollama has loaded the model. It is empty if Ollama does not tell, because the times are valid without it.
func (o *ollama) placement(ctx context.Context) string {
	m, _ := o.loaded(ctx)
	if m == nil || m.Size == 0 {
		return ""
	}
	return fmt.Sprintf(", %d%% on the GPU, in a context window of %d tokens", 100*m.VRAM/m.Size, m.Window)
}

// unload returns when Ollama has unloaded the model.
func (o *ollama) unload(ctx context.Context) error {
	if _, err := call(ctx, o.url+"/api/generate", map[string]any{"model": o.model, "keep_alive": 0}, &struct{}{}); err != nil {
		return fmt.Errorf("unload %s: %w", o.model, err)
	}
	return waitFor(ctx, "Ollama to unload the model, which no other program may use meanwhile", func() bool {
		m, err := o.loaded(ctx)
		return m == nil && err == nil
	})
}

// client returns a client that sends the model's requests to url. Clients with the same seed send the same prompts.
func (o *ollama) client(url string, seed int) *client {
	return &client{engine: o, url: url, random: rand.New(rand.NewPCG(uint64(seed), 0))}
}
