package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

// The sizes are in tokens. Every conversation fits into Ollama's smallest window of 4,096.
const (
	questionTokens = 500
	responseTokens = 100
	longTokens     = 2000 // the sub-agents' system prompt, and an agent's task
	jobTokens      = 400  // each response of a job
	parallel       = 4    // sub-agents, and requests of a job
)

// scenarios are the table's rows that both sides can play. The job comes last, because its cancelled requests could delay another row.
var scenarios = []struct {
	row  string
	play func(*client, context.Context) (time.Duration, error)
}{
	{"A chat: first token", (*client).firstToken},
	{"A chat: whole response", (*client).wholeResponse},
	{"Four sub-agents: all responses", (*client).subAgents},
	{"An agent's follow-up: first token", (*client).followUp},
	{"A chat behind a job: first token", (*client).behindJob},
}

// playAll loads the model, and times each scenario once.
func (c *client) playAll(ctx context.Context) (turn, error) {
	if err := c.load(ctx); err != nil {
		return nil, err
	}

	times := turn{}
	for _, s := range scenarios {
		took, err := s.play(c, ctx)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.row, err)
		}
		times[s.row] = took
	}
	return times, nil
}

func (c *client) firstToken(ctx context.Context) (time.Duration, error) {
	response, err := c.chat(ctx, request{messages: c.question(questionTokens), limit: 8})
	return response.firstToken, err
}

func (c *client) wholeResponse(ctx context.Context) (time.Duration, error) {
	response, err := c.chat(ctx, request{messages: c.question(questionTokens), limit: responseTokens})
	return response.total, err
}

// subAgents sends requests at once that share a system prompt which the engine has not seen yet.
func (c *client) subAgents(ctx context.Context) (time.Duration, error) {
	system := []message{{Role: "system", Content: c.text(longTokens)}}
	errs := make([]error, parallel)

	began := time.Now()
	var running sync.WaitGroup
	for i := range parallel {
		r := request{messages: slices.Concat(system, c.question(questionTokens)), limit: responseTokens, isAgent: true}
		running.Go(func() { _, errs[i] = c.chat(ctx, r) })
	}
	running.Wait()
	return time.Since(began), errors.Join(errs...)
}

// followUp plays a short and a long task of an agent, pauses as its user would, and times the next message. The assistant's messages are
// scripted, so that both sides get the same conversation.
func (c *client) followUp(ctx context.Context) (time.Duration, error) {
	conversation := []message{{Role: "system", Content: c.text(questionTokens)}}
	step := func(added ...message) (reply, error) {
		conversation = append(conversation, added...)
		return c.chat(ctx, request{messages: conversation, limit: 8, isAgent: true})
	}

	var task reply
	for _, resultTokens := range []int{10, longTokens} {
		_, err := step(message{Role: "user", Content: c.text(20)})
		if err != nil {
			return 0, err
		}
		toolCall := message{Role: "assistant", Thinking: c.text(20), ToolCalls: json.RawMessage(toolCalls)}
		if task, err = step(toolCall, message{Role: "tool", Content: c.text(resultTokens)}); err != nil {
			return 0, err
		}
		conversation = append(conversation, message{Role: "assistant", Thinking: c.text(20), Content: c.text(20)})
	}

	// A node begins to prepare the follow-up after two seconds, and then needs about as long as the task did.
	if err := sleep(ctx, 3*time.Second+task.total*3/2); err != nil {
		return 0, err
	}
	response, err := step(message{Role: "user", Content: c.text(20)})
	return response.firstToken, err
}

// behindJob fills the slots with requests of low priority, and times a chat that arrives with their first token.
func (c *client) behindJob(ctx context.Context) (time.Duration, error) {
	jobCtx, cancelJob := context.WithCancel(ctx)
	errs := make([]error, parallel)
	begun := make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })

	var running sync.WaitGroup
	for i := range parallel {
		r := request{messages: c.question(50), limit: jobTokens, header: http.Header{"X-Priority": {"low"}}, onToken: begin}
		running.Go(func() {
			defer begin()
			if _, err := c.chat(jobCtx, r); jobCtx.Err() == nil {
				errs[i] = err
			}
		})
	}

	<-begun
	took, err := c.firstToken(ctx)
	cancelJob()
	running.Wait()
	return took, errors.Join(append(errs, err)...)
}
