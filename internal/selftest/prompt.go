package selftest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

const (
	question     = "Write a long story about a lighthouse."
	outputTokens = 64
	keepAlive    = "5m"        // how long a model that the test has loaded stays in memory if unloading it fails
	idPrefix     = "selftest-" // begins the id of each request of the test
	maxResponse  = 1 << 20     // bytes
)

var errGarbage = errors.New("the model generated garbage: its response is one repeated token")

// filler returns size bytes of text. Its beginning is random, so that no KV cache has it.
func filler(size int) string {
	const sentence = " The ship left the harbor at dawn, and the wind was from the west."
	size = max(size, 0)
	text := rand.Text()[:6] + strings.Repeat(sentence, size/len(sentence)+1)
	return text[:size] + "\n"
}

// sendPrompt sends a prompt to the subject from, without causing a loaded model to reload. If the two subjects differ, the response is made
// to fail over to the second.
func (r *run) sendPrompt(ctx context.Context, from, to *subject, text string) (*response, error) {
	body := chat(text, outputTokens)
	for _, s := range []*subject{from, to} {
		if _, isLoaded := s.LoadedModel(s.model); !isLoaded && s.Engine.Can().Stores {
			s.loadedByTest = true
		}
	}

	isOllama := from.Engine.Can().Stores
	if isOllama {
		body["think"] = false
		// With truncate, no prompt of the test makes the node reload a model for a larger window.
		body["truncate"] = true
	}

	// A request that fails over has no keep_alive, because one engine's value must not reach the other.
	if isOllama && from == to {
		loaded, isLoaded := from.LoadedModel(from.model)
		if !isLoaded {
			body["keep_alive"] = keepAlive
		} else if time.Until(loaded.ExpiresAt) > pinnedFor {
			// The model must stay pinned even if it was loaded with other options, and is now reloaded.
			body["keep_alive"] = -1
		}
	}

	return r.send(ctx, from, to, r.asLoaded(from, body))
}

// chat returns the body of a chat request that generates at most output tokens.
func chat(text string, output int) map[string]any {
	return map[string]any{
		"messages": []map[string]string{{"role": "user", "content": text}},
		"options":  map[string]any{"num_predict": output, "temperature": 0},
	}
}

// encode returns a body for the subject's model.
func (s *subject) encode(body map[string]any) []byte {
	body["model"] = s.model
	// Plain values always marshal.
	data, _ := json.Marshal(body)
	return data
}

// asLoaded returns a body with which the engine does not reload the model.
func (r *run) asLoaded(s *subject, body map[string]any) []byte {
	// A model that the test has just loaded has the default window, even if the node has yet to learn its size.
	if held, _ := s.Model(s.model); s.loadedByTest && held.Context == 0 {
		return s.encode(body)
	}
	return r.AsLoaded(s.Target, s.model, s.encode(body))
}

// send sends a chat request through the gateway.
func (r *run) send(ctx context.Context, from, to *subject, data []byte) (*response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, dialect.ChatRoute, bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	request.RemoteAddr = r.remoteAddr
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("X-Request-Id", idPrefix+rand.Text()[:8])

	got := &response{header: http.Header{}, sent: time.Now()}
	admitted := false
	got.resumed, err = r.Probe(got, request, from.ID(), to.ID(), func() {
		admitted = true
		// The clock restarts here, because a wait for a rate limit is not the engine's time.
		got.sent = time.Now()
	})
	got.parseLine(got.rest)

	resumedUnexpectedly := got.resumed && from == to
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("no complete response within %v", time.Since(got.sent).Round(time.Second))
	case !admitted && got.status == http.StatusTooManyRequests:
		limited := &api.Error{Code: api.CodeTooMany, Message: got.Error, Hint: "to test now, pass an API key with higher limits to --token"}
		r.stop(limited)
		return nil, limited
	case cluster.IsGarbage(got.pieces, got.repeats, got.Reason):
		return nil, errGarbage
	case got.Error != "":
		return nil, errors.New(got.Error)
	case !got.Done || resumedUnexpectedly:
		return nil, errors.New("the response broke off")
	}
	return got, err
}

// record is a line of a response of /api/chat.
type record struct {
	Message struct {
		Content  string `json:"Content"`
		Thinking string `json:"Thinking"`
	} `json:"Message"`
	Done         bool          `json:"Done"`
	Reason       string        `json:"done_reason"`
	Error        string        `json:"Error"`
	PromptTokens int           `json:"prompt_eval_count"`
	CachedTokens int           `json:"prompt_eval_cached_count"`
	OutputTokens int           `json:"eval_count"`
	Prefill      time.Duration `json:"prompt_eval_duration"`
	Eval         time.Duration `json:"eval_duration"`
}

// response is an http.ResponseWriter that times a stream, and keeps its last record.
type response struct {
	record
	header      http.Header
	status      int
	rest        []byte // an incomplete line
	size        int
	pieces      int // records with text
	lastPiece   string
	repeats     int // how many times in a row lastPiece has come
	sent        time.Time
	first, last time.Duration // time from sending until the first and the last piece
	resumed     bool
}

func (r *response) Header() http.Header    { return r.header }
func (r *response) WriteHeader(status int) { r.status = status }
func (r *response) Flush()                 {}

func (r *response) Write(data []byte) (int, error) {
	r.size += len(data)
	if r.size > maxResponse {
		return 0, errors.New("the response is too long")
	}

	lines := bytes.Split(append(r.rest, data...), []byte("\n"))
	for _, line := range lines[:len(lines)-1] {
		r.parseLine(line)
	}
	r.rest = lines[len(lines)-1]
	return len(data), nil
}

// parseLine processes one line of the stream. It ignores keep-alives, which are not JSON.
func (r *response) parseLine(line []byte) {
	var next record
	if json.Unmarshal(line, &next) != nil {
		return
	}
	r.record = next

	if piece := next.Message.Content + next.Message.Thinking; piece != "" {
		if piece != r.lastPiece {
			r.lastPiece = piece
			r.repeats = 0
		}
		r.repeats++
		r.pieces++
		r.last = time.Since(r.sent)
	}
	if r.first == 0 && (r.pieces > 0 || next.Done) {
		r.first = time.Since(r.sent)
	}
}

// speeds returns tokens per second, from the engine's own timings or else from the clock. 0 means unknown.
func (r *response) speeds() (prefill, generation float64) {
	rate := func(tokens int, took time.Duration) float64 {
		if tokens < 2 || took <= 0 {
			return 0
		}
		return float64(tokens) / took.Seconds()
	}

	prefillTime := cmp.Or(r.Prefill, r.first)
	generationTime := cmp.Or(r.Eval, r.last-r.first)
	return rate(r.PromptTokens-r.CachedTokens, prefillTime), rate(r.OutputTokens, generationTime)
}
