// Package peercall lets a component of one node call the same component on another, with JSON over HTTP over the mesh. Errors that
// package cluster knows still match errors.Is on the caller's side.
package peercall

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

var (
	// ErrNoResponse is returned if the other node cannot be reached, or is lost before it has responded. Nobody knows whether the call took
	// effect.
	ErrNoResponse = errors.New("no response")
	// ErrStopping is the error of a node that is stopping. The caller gets the same error as for a node that does not respond.
	ErrStopping = errors.New("node is stopping")
)

// LeaderLost tells whether an error says only that no leader was reached. The caller may ask again.
func LeaderLost(err error) bool {
	return errors.Is(err, ErrNoResponse) || errors.Is(err, cluster.ErrNotLeader) || errors.Is(err, cluster.ErrNoQuorum)
}

// Failure is the part of a response that says why a call failed.
type Failure struct {
	Code  string `json:"code,omitempty"`
	Error string `json:"error,omitempty"`
}

const codeStopping = "stopping"

// Failed returns the Failure that stands for an error, or the zero Failure for nil.
func Failed(err error) Failure {
	switch {
	case err == nil:
		return Failure{}
	case errors.Is(err, ErrStopping) || errors.Is(err, ErrNoResponse):
		// If this node has lost another node, its own caller treats that like a node that is stopping.
		return Failure{codeStopping, err.Error()}
	}
	return Failure{cluster.ErrorCode(err), err.Error()}
}

// Err returns the error that a Failure stands for.
func (f Failure) Err() error {
	switch {
	case f.Error == "":
		return nil
	case f.Code == codeStopping:
		return fmt.Errorf("%s: %w", f.Error, ErrNoResponse)
	}
	return cluster.ErrorFromCode(f.Code, f.Error)
}

// Limits for the bodies of requests, in bytes.
const (
	Small = 256 << 10
	Large = 8 << 20
)

// Limits for the bodies of responses, in bytes.
const (
	maxResponse  = 8 << 20
	maxErrorText = 512
)

// Caller calls other nodes.
type Caller struct {
	// Transport carries requests to the node whose id is the URL's host.
	Transport http.RoundTripper
	// Name returns a node's name, for errors.
	Name func(cluster.NodeID) string
}

// Open sends a request with a JSON body, and returns the response if its status is 200.
func (c Caller) Open(ctx context.Context, id cluster.NodeID, method, path string, body any) (*http.Response, error) {
	data, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://"+string(id)+path, bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	if method != http.MethodGet {
		// Without GetBody, the transport cannot send the request a second time.
		r.GetBody = nil
	}

	resp, err := c.Transport.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("ask node %s: %w: %w", c.Name(id), ErrNoResponse, err)
	}
	if resp.StatusCode != http.StatusOK {
		// The text is only for the error message, so a failed read does not matter.
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorText))
		resp.Body.Close()
		return nil, fmt.Errorf("ask node %s for %s: status %d: %s", c.Name(id), path, resp.StatusCode, bytes.TrimSpace(text))
	}
	return resp, nil
}

// Call sends a request and decodes the response into result, unless it is a Failure.
func (c Caller) Call(ctx context.Context, id cluster.NodeID, method, path string, body, result any) error {
	resp, err := c.Open(ctx, id, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	data, err := bounded.ReadAll(resp.Body, maxResponse)
	if errors.Is(err, bounded.ErrLimit) {
		return fmt.Errorf("read response of node %s to %s: %w", c.Name(id), path, err)
	}
	if err != nil {
		return fmt.Errorf("ask node %s for %s: %w: %w", c.Name(id), path, ErrNoResponse, err)
	}

	var failure Failure
	if json.Unmarshal(data, &failure) == nil && failure.Error != "" {
		return failure.Err()
	}
	if err := bounded.Unmarshal(data, result); err != nil {
		return fmt.Errorf("read response of node %s to %s: %w", c.Name(id), path, err)
	}
	return nil
}

// Read decodes the body of a request, of at most max bytes. If it returns false, it has refused the request.
func Read(w http.ResponseWriter, r *http.Request, max int64, body any) bool {
	if err := bounded.Decode(r.Body, max, body); err != nil {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return false
	}
	return true
}

// Respond writes the result of a call, or why it failed.
func Respond(w http.ResponseWriter, result any, err error) {
	if err != nil {
		result = Failed(err)
	}
	// If the write fails, the caller is gone, and asks again.
	_ = json.NewEncoder(w).Encode(result)
}

// ended is the last record of a stream.
type ended struct {
	Ended *Failure `json:"ended"`
}

// Stream sends a request whose response is a stream of records, one on each line. It passes them to onRecord, which may be nil,
// and returns the error with which the stream ends.
func (c Caller) Stream(ctx context.Context, id cluster.NodeID, path string, body any, onRecord func(record []byte) error) error {
	resp, err := c.Open(ctx, id, http.MethodPost, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		var last ended
		if json.Unmarshal(lines.Bytes(), &last) == nil && last.Ended != nil {
			return last.Ended.Err()
		}
		if onRecord != nil {
			if err := onRecord(lines.Bytes()); err != nil {
				return err
			}
		}
	}

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("node %s aborted its response: %w: %w", c.Name(id), ErrNoResponse, cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

// RespondWithStream streams the records of some work to the caller, and then its error.
func RespondWithStream(w http.ResponseWriter, work func(send func(record []byte) error) error) {
	control := http.NewResponseController(w)
	send := func(record []byte) error {
		if _, err := w.Write(append(bytes.Clone(record), '\n')); err != nil {
			return err
		}
		return control.Flush()
	}

	failure := Failed(work(send))
	Respond(w, ended{&failure}, nil)
}

// CatchUp waits until this node's State has reached a version that its caller knows. It gives up after two seconds, because a node that
// is cut off must not hold up a change that is already committed.
func CatchUp(ctx context.Context, state func() *cluster.State, version uint64) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for state().Version < version {
		if !periodic.Sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}
