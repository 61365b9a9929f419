package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

const (
	failoverRow = "A failover: longest pause in the text"
	killAfter   = 10 // tokens

	// entrySettings make the entry node forward each new request. With a weight of 0, it still resumes an interrupted response.
	entrySettings = "schedule: {policy: weighted, weights: {entry: 0}}"
)

// measureFailover puts two nodes in front of the one Ollama, and kills the node that relays a response. The other one resumes it.
func measureFailover(ctx context.Context, engine *ollama, program string, seed int) (time.Duration, error) {
	entry, err := startNode(ctx, program, engine.url, entrySettings, "--name", "entry")
	if err != nil {
		return 0, err
	}
	defer entry.stop()
	token, err := entry.joinToken(ctx)
	if err != nil {
		return 0, err
	}
	worker, err := startNode(ctx, program, engine.url, "", "--name", "worker", "--join", token)
	if err != nil {
		return 0, err
	}
	defer worker.stop()

	// The entry node learns of the other node's models with a heartbeat.
	c := engine.client(entry.url, seed)
	hello := map[string]any{"model": engine.model, "prompt": "Hello", "stream": false, "options": map[string]int{"num_predict": 1}}
	err = waitFor(ctx, "the entry node to forward a request", func() bool {
		header, err := call(ctx, entry.url+"/api/generate", hello, &struct{}{})
		return err == nil && header.Get("X-Ollamamax-Node") == "worker"
	})
	if err != nil {
		return 0, err
	}

	const id = "bench-failover"
	tokens := 0
	killWorker := func() {
		if tokens++; tokens == killAfter {
			worker.kill()
		}
	}
	header := http.Header{"X-Request-Id": {id}}
	response, err := c.chat(ctx, request{messages: c.question(questionTokens), limit: 2 * responseTokens, header: header, onToken: killWorker})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", failoverRow, err)
	}
	return response.longestPause, entry.checkResumed(ctx, id)
}

// checkResumed returns an error unless a request has really failed over.
func (n *node) checkResumed(ctx context.Context, id string) error {
	var list struct {
		Requests []struct {
			ID      string
			Resumes int
		}
	}
	if _, err := call(ctx, n.url+"/api/v1/requests?recent", nil, &list); err != nil {
		return fmt.Errorf("list the entry node's requests: %w", err)
	}

	for _, r := range list.Requests {
		if r.ID == id && r.Resumes > 0 {
			return nil
		}
	}
	return errors.New("the response was complete before its node could be killed: choose a larger model")
}
