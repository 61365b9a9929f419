package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"
)

// httpClient keeps no connection open, because a node takes one to its Ollama for another program at work.
var httpClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// statusError is a response with another status than 200.
type statusError struct {
	status int
	body   []byte
}

func (e *statusError) Error() string {
	return fmt.Sprintf("status %d: %s", e.status, bytes.TrimSpace(e.body))
}

// send posts a body as JSON, or gets the URL if the body is nil. With a statusError, it also returns the response, which is then closed.
func send(ctx context.Context, url string, body any, header http.Header) (*http.Response, error) {
	method, content := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		content, _ = json.Marshal(body) // our bodies have only strings and numbers
	}
	r, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	maps.Copy(r.Header, header)

	response, err := httpClient.Do(r)
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, 500)) // the status is enough if the text cannot be read
	return response, &statusError{response.StatusCode, text}
}

// call is send for a response that is one JSON value.
func call(ctx context.Context, url string, body, result any) (http.Header, error) {
	response, err := send(ctx, url, body, nil)
	if response == nil {
		return nil, err
	}
	defer response.Body.Close()
	if err == nil {
		err = json.NewDecoder(response.Body).Decode(result)
	}
	return response.Header, err
}

// waitFor polls a condition for up to a minute.
func waitFor(ctx context.Context, what string, isDone func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for !isDone() {
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
