//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// client imitates a program or one of its threads. The first error ends ctx, after which all calls return at once.
type client struct {
	ctx    context.Context
	fail   context.CancelCauseFunc
	url    string
	log    *log.Logger
	sent   *sentPrompts
	random *rand.Rand // gives the same texts on each setup
	paused time.Duration
}

// play runs the workload's clients, and fills in the result.
func (h *household) play(ctx context.Context, result *dayResult) error {
	file, err := os.Create(h.logOf("clients.log"))
	if err != nil {
		return err
	}
	defer file.Close()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	all := &client{
		ctx: ctx, fail: fail, url: "http://" + h.machines[0].addr, log: log.New(file, "", log.Lmicroseconds),
		sent: &sentPrompts{}, random: rand.New(rand.NewPCG(1, 0)),
	}
	waits := make([]time.Duration, len(h.workload.clients))
	all.inThreads(len(waits), func(c *client, i int) {
		began := time.Now()
		h.workload.clients[i](c)
		waits[i] = time.Since(began) - c.paused
	})
	if err := context.Cause(ctx); err != nil {
		return err
	}

	for _, waited := range waits {
		result.waited += waited
	}
	records, err := h.records()
	all.sent.compare(records, result)
	return err
}

func (c *client) inThreads(count int, work func(thread *client, i int)) {
	var running sync.WaitGroup
	for i := range count {
		thread := *c
		thread.random = rand.New(rand.NewPCG(c.random.Uint64(), 0))
		running.Go(func() { work(&thread, i) })
	}
	running.Wait()
}

func (c *client) pause(d time.Duration) {
	began := time.Now()
	sleep(c.ctx, d)
	c.paused += time.Since(began)
}

type dayMessage struct {
	Role      string            `json:"role"`
	Content   string            `json:"content"`
	ToolCalls []json.RawMessage `json:"tool_calls,omitempty"`
}

func (c *client) text(tokens int) string { return words(c.random, tokens) }

func (c *client) says(role string, tokens int) dayMessage {
	return dayMessage{Role: role, Content: c.text(tokens)}
}

// dayRequest is streamed from /api/chat unless it says otherwise.
type dayRequest struct {
	path, model      string
	messages         []dayMessage
	words, callWords int // the lengths of the response's text and tool call
	fields           object
}

var writeTool = json.RawMessage(
	`[{"type":"function","function":{"name":"write","parameters":{"type":"object","properties":{"text":{"type":"string"}}}}}]`)

// body ends the last message with a tag and the order for the scripted runner. They stay there, so that the next turn finds its prefix cached.
func (r dayRequest) body(tag string) object {
	last := &r.messages[len(r.messages)-1]
	last.Content += fmt.Sprintf("%s WORDS=%d CALL=%d", tag, r.words, r.callWords)

	body := object{"model": r.model, "stream": true}
	if r.path == "/api/generate" {
		body["prompt"] = last.Content
	} else {
		body["messages"] = r.messages
	}
	if r.callWords > 0 {
		body["tools"] = writeTool
	}
	maps.Copy(body, r.fields)
	return body
}

// ask returns the response to a request, which must be complete.
func (c *client) ask(r dayRequest) dayMessage {
	var texts []string
	for _, m := range r.messages {
		texts = append(texts, m.Content)
	}
	text := c.post(cmp.Or(r.path, "/api/chat"), r.body(c.sent.add(texts...)))

	response := readResponse(text)
	gotWords := len(strings.Fields(response.Content))
	if gotWords != r.words || len(response.ToolCalls) != min(r.callWords, 1) {
		c.fail(fmt.Errorf("got %d words and %d tool calls, want %d and %d: %s",
			gotWords, len(response.ToolCalls), r.words, min(r.callWords, 1), text[max(len(text)-300, 0):]))
	}
	return response
}

// askAndCancel gives a request up after some time. Nobody waits for it, so that time counts as a pause.
func (c *client) askAndCancel(r dayRequest, after time.Duration) {
	impatient := *c
	impatient.ctx, impatient.fail = context.WithCancelCause(c.ctx)
	defer impatient.fail(nil)

	go impatient.post(r.path, r.body(""))
	c.pause(after)
}

// readResponse joins the records of a response, in Ollama's or OpenAI's API format.
func readResponse(text []byte) dayMessage {
	whole := dayMessage{Role: "assistant"}
	for line := range bytes.Lines(text) {
		var record struct {
			Response string
			Message  dayMessage
			Choices  []struct{ Delta dayMessage }
		}
		_ = json.Unmarshal(bytes.TrimPrefix(line, []byte("data: ")), &record) // other lines add nothing
		if len(record.Choices) > 0 {
			record.Message = record.Choices[0].Delta
		}
		whole.Content += record.Response + record.Message.Content
		whole.ToolCalls = slices.Concat(whole.ToolCalls, record.Message.ToolCalls)
	}
	return whole
}

func (c *client) embed(count, tokens int) {
	var input []string
	for range count {
		text := c.text(tokens)
		input = append(input, text+c.sent.add(text))
	}
	text := c.post("/api/embed", object{"model": "embedder", "input": input})

	var response struct{ Embeddings [][]float64 }
	if err := json.Unmarshal(text, &response); err != nil || len(response.Embeddings) != count {
		c.fail(fmt.Errorf("got %d embeddings, want %d: %.300s", len(response.Embeddings), count, text))
	}
}

// patientClient waits longer than the NAS takes for the longest prompt.
var patientClient = &http.Client{Timeout: 10 * time.Minute}

// post returns the body of the response, and logs its time and its node.
func (c *client) post(path string, body object) []byte {
	encoded, _ := json.Marshal(body)                                                                 // only plain values
	r, _ := http.NewRequestWithContext(c.ctx, http.MethodPost, c.url+path, bytes.NewReader(encoded)) // the URL is valid
	r.Header.Set("Content-Type", "application/json")

	began := time.Now()
	response, err := patientClient.Do(r)
	if err != nil {
		c.fail(err)
		return nil
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		c.fail(err)
		return nil
	}

	took := time.Since(began)
	c.log.Printf("%s model=%s bytes=%d status=%d seconds=%.2f node=%s id=%s", path, body["model"], len(encoded), response.StatusCode,
		took.Seconds(), response.Header.Get("X-Ollamamax-Node"), response.Header.Get("X-Request-Id"))
	return text
}
