//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	jobModel    = "job"
	secondModel = "second"
	jobLoadTime = 3 * time.Second
)

type object = map[string]any

// job is the background job of a program that people run at home.
type job struct {
	name, route, agent string
	fields             object // of each request, besides its model and its prompt
	threads, requests  int    // each thread sends that many requests, one after the other

	promptTokens, responseTokens int
	thinkingTokens               int // of responseTokens

	slots      int    // of the engine: 1 or 4
	askedModel string // by the questions
}

var (
	schema      = object{"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": []string{"k0"}}
	fixedWindow = object{"num_ctx": 8192}

	jobs = []job{
		{
			name: "A script with eight threads", route: "/api/chat", agent: "ollama-python/0.6.2", fields: object{"think": false},
			threads: 8, requests: 3, promptTokens: 200, responseTokens: 500, slots: 4, askedModel: jobModel,
		},
		{
			name: "A script with one thread", route: "/api/chat", agent: "ollama-python/0.6.2", fields: object{"think": false},
			threads: 1, requests: 3, promptTokens: 2000, responseTokens: 1900, slots: 1, askedModel: jobModel,
		},
		{
			name: "Karakeep", route: "/api/generate", agent: "ollama-js/0.6.0",
			fields:  object{"stream": true, "format": schema, "options": fixedWindow, "think": false},
			threads: 1, requests: 18, promptTokens: 1500, responseTokens: 300, slots: 4, askedModel: secondModel,
		},
		{
			name: "Home Assistant's AI task", route: "/api/chat", agent: "ollama-python/0.6.2",
			fields:  object{"stream": true, "format": schema, "options": fixedWindow, "think": true},
			threads: 1, requests: 7, promptTokens: 1000, responseTokens: 900, thinkingTokens: 600, slots: 4, askedModel: secondModel,
		},
		{
			name: "paperless-ngx", route: "/api/chat", agent: "ollama-python/0.6.2",
			fields:  object{"stream": false, "format": schema, "think": false},
			threads: 1, requests: 9, promptTokens: 3000, responseTokens: 600, slots: 4, askedModel: secondModel,
		},
		{
			name: "Frigate", route: "/api/generate", agent: "ollama-python/0.6.2",
			fields:  object{"stream": false, "images": []string{"aGVsbG8="}},
			threads: 1, requests: 12, promptTokens: 1000, responseTokens: 500, thinkingTokens: 300, slots: 4, askedModel: secondModel,
		},
	}
)

func (j job) workload() workload {
	engine := batching
	if j.slots == 1 {
		engine = oneSlot
	}
	return workload{name: j.name, engines: [][]string{engine(
		"-prefill", "900", "-token-gap", "30ms", "-memory", "1", "-load-time", jobLoadTime.String(),
		"-model", jobModel+",thinking,vision,size=15000000000", "-model", secondModel+",size=15000000000",
		"-length", fmt.Sprint(j.responseTokens), "-thoughts", fmt.Sprint(j.thinkingTokens),
		"-continues-json", "-marks-images", "-returns-context")}}
}

// run sends the job's requests, and returns all their responses. All gateways get the same prompts.
func (j job) run(ctx context.Context, g *gateway) (string, error) {
	texts, errs := make([]string, j.threads), make([]error, j.threads)
	var running sync.WaitGroup
	for i := range j.threads {
		running.Go(func() {
			random := rand.New(rand.NewPCG(2, uint64(i)))
			for range j.requests {
				text, err := j.send(ctx, g, words(random, j.promptTokens))
				if err != nil {
					errs[i] = fmt.Errorf("%s, %s: %w", j.name, g.name, err)
					return
				}
				texts[i] += text
			}
		})
	}
	running.Wait()
	return strings.Join(texts, ""), errors.Join(errs...)
}

// send returns the thinking and the text of a response, and whether it has a context.
func (j job) send(ctx context.Context, g *gateway, prompt string) (string, error) {
	request := object{"model": jobModel, "prompt": prompt}
	if j.route == "/api/chat" {
		request = object{"model": jobModel, "messages": []message{{"user", prompt}}}
	}
	maps.Copy(request, j.fields)
	body, _ := json.Marshal(request) // only strings and numbers
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+g.addr+j.route, bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	r.Header.Set("X-Priority", "low")
	r.Header.Set("User-Agent", j.agent)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	var thinking, text string
	for records := json.NewDecoder(response.Body); ; {
		var record struct {
			Thinking, Response, Error string
			Message                   struct{ Thinking, Content string }
			Context                   []int
			Done                      bool
		}
		if err := records.Decode(&record); err != nil || record.Error != "" {
			return "", fmt.Errorf("the response was interrupted: %s: %v %s", response.Status, err, record.Error)
		}
		thinking += record.Thinking + record.Message.Thinking
		text += record.Response + record.Message.Content
		if record.Done {
			_, err := io.Copy(io.Discard, response.Body)
			return fmt.Sprintln(thinking, strings.TrimSpace(text), len(record.Context) > 0), err
		}
	}
}
