package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"
)

// client sends chats to Ollama or to a node.
type client struct {
	engine *ollama
	url    string
	random *rand.Rand // only one goroutine may draw texts
}

type message struct {
	Role      string          `json:"role"`
	Content   string          `json:"content"`
	Thinking  string          `json:"thinking,omitempty"`
	ToolCalls json.RawMessage `json:"tool_calls,omitempty"`
}

// request is a streamed chat.
type request struct {
	messages []message
	limit    int  // of the response, in tokens
	isAgent  bool // it declares a tool, if the model supports that
	header   http.Header
	onToken  func() // may be nil
}

// reply has the measurements of a response.
type reply struct {
	firstToken, total time.Duration
	longestPause      time.Duration // between two records
	promptTokens      int
}

const (
	tools = `[{"type":"function","function":{"name":"read","description":"Reads a file.",
		"parameters":{"type":"object","properties":{"path":{"type":"string"}},"required":["path"]}}}]`
	toolCalls = `[{"function":{"name":"read","arguments":{"path":"notes.txt"}}}]`
)

var vocabulary = strings.Fields(`time year people way day man thing woman life child world school state family student group country problem
	hand part place case week company system program question work night point home water room mother area money story fact month book eye job`)

// text returns random words with about so many tokens.
func (c *client) text(tokens int) string {
	words := make([]string, int(float64(tokens)/c.engine.tokensPerWord)+1)
	for i := range words {
		words[i] = vocabulary[c.random.IntN(len(vocabulary))]
	}
	return strings.Join(words, " ")
}

// question returns a user's message whose response reaches any of our limits, so that both sides generate equally many tokens.
func (c *client) question(tokens int) []message {
	return []message{{Role: "user", Content: c.text(tokens) + "\n\nWrite a story of 2,000 words that uses these words."}}
}

// load loads the model as an agent would. A later request with tools could otherwise reload it with a larger window.
func (c *client) load(ctx context.Context) error {
	if _, err := c.chat(ctx, request{messages: c.question(300), limit: 16, isAgent: true}); err != nil {
		return fmt.Errorf("load %s: %w", c.engine.model, err)
	}
	return nil
}

// chat sends a request, and reads its response to the end.
func (c *client) chat(ctx context.Context, r request) (reply, error) {
	body := map[string]any{"model": c.engine.model, "messages": r.messages, "options": map[string]int{"num_predict": r.limit}}
	if r.isAgent && c.engine.hasTools {
		body["tools"] = json.RawMessage(tools)
	}

	began := time.Now()
	response, err := send(ctx, c.url+"/api/chat", body, r.header)
	if err != nil {
		return reply{}, err
	}
	defer response.Body.Close()
	return readStream(response.Body, began, r.onToken)
}

func readStream(stream io.Reader, began time.Time, onToken func()) (r reply, err error) {
	for records := json.NewDecoder(stream); ; {
		var record struct {
			Message      message
			Done         bool
			Error        string
			PromptTokens int `json:"prompt_eval_count"`
		}
		if err := records.Decode(&record); err != nil {
			return r, fmt.Errorf("read the response: %w", err)
		}
		if record.Error != "" {
			return r, fmt.Errorf("the response has failed: %s", record.Error)
		}
		isKeepAlive := record.Message.Content+record.Message.Thinking == "" && !record.Done
		if isKeepAlive {
			continue
		}

		elapsed := time.Since(began)
		if r.firstToken == 0 {
			r.firstToken = elapsed
		} else {
			r.longestPause = max(r.longestPause, elapsed-r.total)
		}
		r.total = elapsed

		if record.Done {
			// A node could take an early disconnect for a cancelled request.
			r.promptTokens = record.PromptTokens
			_, err := io.Copy(io.Discard, stream)
			return r, err
		}
		if onToken != nil {
			onToken()
		}
	}
}
