// Package runner is a client for the llama-server that runs a model, including one that an Ollama has started. It reads the state of the
// server's slots, and has it save and restore them. A slot serves one request at a time, and keeps the KV cache of its last one.
//
// An Ollama does not report where its runners listen, so Find reads the command lines of this machine's processes.
//
// Start reading at Find.
package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/shirou/gopsutil/v4/process"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// maxResponse bounds a response, in bytes. The largest has a chat template.
const maxResponse = 4 << 20

var (
	// ErrNoFolder says that the server was started without the node's folder, or cannot save the slots of its model.
	ErrNoFolder = errors.New("the engine cannot save this model's KV cache")
	// ErrRefused says that the server has refused a file or a request, and goes on working.
	ErrRefused = errors.New("llama.cpp rejected")
	// ErrInvalid is an ErrRefused for which the request itself is to blame.
	ErrInvalid = fmt.Errorf("%w a request to", ErrRefused)
)

// Facts describe a runner. They do not change while it runs.
type Facts struct {
	// ID differs for each start.
	ID string
	// Binding is equal for two runners if one can use the other's KV cache: they have the same weights, build and cache settings.
	Binding string
	// Context is the number of tokens that a slot holds.
	Context int
	// Memory is the size in bytes of the RAM cache in which the runner keeps prompts that have left their slots (--cache-ram).
	Memory int64
	// ForwardOnly says that the model has a sliding window or a recurrent state, so that it cannot roll its KV cache back far.
	ForwardOnly bool
}

// Slot is the state of a slot.
type Slot struct {
	ID   int  `json:"id"`
	Busy bool `json:"is_processing"`
	// Task is the number of its last request; nil if it has had none.
	Task *int `json:"id_task"`
	// Tokens is the length of its prompt and its response.
	Tokens int `json:"n_prompt_tokens"`
	// Cached and Read count the prompt's tokens that were cached and that were prefilled. They are 0 before the prefill has
	// begun, and after the response.
	Cached int `json:"n_prompt_tokens_cache"`
	Read   int `json:"n_prompt_tokens_processed"`
}

// Server is a running llama-server with one model.
type Server struct {
	facts     Facts
	pid       int32
	marker    string // the media_marker in /props, which newer builds choose at random at each start
	path      string // path of the model's file
	folderErr error  // set if the server saves into a folder other than the node's
	url       string
	key       string // API key; may be ""
	transport http.RoundTripper
}

// Facts describes the server.
func (s *Server) Facts() Facts { return s.facts }

// Awake reports whether the server still runs, and has not unloaded its model to sleep. It does not wait for the server's work.
func (s *Server) Awake(ctx context.Context) bool {
	props, propsErr := s.call(ctx, "/props", nil)

	// The response alone proves nothing, because a new server may have the same port, path and marker.
	if exists, err := process.PidExistsWithContext(ctx, s.pid); err == nil && !exists {
		return false
	}

	same := props.Get("media_marker").Str == s.marker && props.Get("model_path").Str == s.path
	return propsErr == nil && same && !props.Get("is_sleeping").Bool()
}

// Slots returns all slots. A busy server answers between two steps of its work.
func (s *Server) Slots(ctx context.Context) (slots []Slot, err error) {
	list, err := s.call(ctx, "/slots", nil)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal([]byte(list.Raw), &slots); err != nil {
		return nil, fmt.Errorf("read the slots: %w", err)
	}
	return slots, nil
}

// Saved describes a file that a server has written.
type Saved struct {
	Tokens int
	Size   int64 // in bytes
	// Took is how long the server has written. It leaves out the wait for a running batch.
	Took time.Duration
}

// Save writes a slot into a file of the server's folder. The server does nothing else meanwhile.
func (s *Server) Save(ctx context.Context, slot int, name string) (Saved, error) {
	if s.folderErr != nil {
		return Saved{}, s.folderErr
	}

	result, err := s.call(ctx, fmt.Sprintf("/slots/%d?action=save", slot), map[string]any{"filename": name})
	return Saved{
		Tokens: int(result.Get("n_saved").Int()),
		Size:   result.Get("n_written").Int(),
		Took:   time.Duration(result.Get("timings.save_ms").Num * float64(time.Millisecond)),
	}, err
}

// Restore reads a file of the server's folder into a slot. The slot's previous content is lost, even after an error: see Vacate.
func (s *Server) Restore(ctx context.Context, slot int, name string) (tokens int, err error) {
	// A server with another folder would refuse the request, and the caller would then blame the file.
	if s.folderErr != nil {
		return 0, s.folderErr
	}
	result, err := s.call(ctx, fmt.Sprintf("/slots/%d?action=restore", slot), map[string]any{"filename": name})
	return int(result.Get("n_restored").Int()), err
}

// Vacate returns a slot that may be overwritten. It sends a prompt of one token. The server then chooses a slot, and moves
// that slot's prompt into its RAM cache, as it does for any other request.
func (s *Server) Vacate(ctx context.Context) (slot int, err error) {
	// Any token will do except those with the lowest ids, with which every prompt begins.
	const anyToken = 13
	return s.complete(ctx, []int32{anyToken}, 1)
}

// Read has the server process tokens without generating any, and returns the slot that holds them. It stops when ctx ends.
func (s *Server) Read(ctx context.Context, tokens []int32) (slot int, err error) {
	return s.complete(ctx, tokens, 0)
}

// complete has the server process a prompt and generate a number of tokens, and returns the slot that it has used.
func (s *Server) complete(ctx context.Context, prompt []int32, generate int) (slot int, err error) {
	result, err := s.call(ctx, "/completion", map[string]any{
		"prompt":          prompt,
		"n_predict":       generate,
		"temperature":     0,
		"response_fields": []string{"id_slot"},
	})
	if err == nil && result.Get("id_slot").Type != gjson.Number {
		err = fmt.Errorf("%w: its response names no slot", ErrRefused)
	}
	return int(result.Get("id_slot").Int()), err
}

// call sends a GET, or a POST if there is a body.
func (s *Server) call(ctx context.Context, path string, body map[string]any) (gjson.Result, error) {
	method := http.MethodGet
	var content io.Reader
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return gjson.Result{}, err
		}
		method = http.MethodPost
		content = bytes.NewReader(data)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, s.url+path, content)
	if err != nil {
		return gjson.Result{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	if s.key != "" {
		r.Header.Set("Authorization", "Bearer "+s.key)
	}

	// A llama-server that is told to stop closes its port and answers no waiting request, but does not exit until that request's client
	// has left. So the request is cancelled when the port closes.
	go func() {
		awaitClosed(ctx, r.URL.Host)
		cancel()
	}()
	resp, err := s.transport.RoundTrip(r)
	if err != nil {
		return gjson.Result{}, fmt.Errorf("query llama.cpp's %s: %w", path, err)
	}
	defer resp.Body.Close()

	data, err := bounded.ReadAll(resp.Body, maxResponse)
	switch {
	case err != nil:
		return gjson.Result{}, fmt.Errorf("read llama.cpp's %s: %w", path, err)
	case resp.StatusCode == http.StatusNotImplemented:
		return gjson.Result{}, fmt.Errorf("%w; if the model was loaded before you ran `ollamamax cache on`, reload it", ErrNoFolder)
	case resp.StatusCode == http.StatusBadRequest:
		return gjson.Result{}, fmt.Errorf("%w %s: status 400: %.200q", ErrInvalid, path, gjson.GetBytes(data, "error.message").Str)
	case resp.StatusCode != http.StatusOK:
		return gjson.Result{}, fmt.Errorf("%w %s: status %d: %.200q",
			ErrRefused, path, resp.StatusCode, gjson.GetBytes(data, "error.message").Str)
	}
	return gjson.ParseBytes(data), nil
}

// awaitClosed returns when a server has closed its port, or ctx has ended.
func awaitClosed(ctx context.Context, address string) {
	for periodic.Sleep(ctx, time.Second) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return
		}
		conn.Close()
	}
}
