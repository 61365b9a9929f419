package control

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// writeTimeout is how long a client may take to accept one record of a stream, or one piece of another response.
const writeTimeout = time.Minute

// download makes the cluster download a model, and streams the progress if the client asks for it.
func (c *Control) download(w http.ResponseWriter, r *http.Request) {
	var request api.Download
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	name, err := c.resolvePull(r)
	if err == nil {
		err = decode(r, &request)
	}
	if err == nil {
		request.Nodes, err = c.ids(request.Nodes)
	}
	if err == nil && name == "" && hasPlacement(request) {
		err = errIsAlias(r.PathValue("model"))
	}
	if err != nil {
		c.failWith(w, r, err)
		return
	}
	if !request.Stream {
		c.beginDownload(w, r, name, request)
		return
	}
	s := &stream{w: w, r: r, control: http.NewResponseController(w)}
	who := cluster.CallerOf(r.Context())
	c.end(s, c.pull(r.Context(), name, request, func(record []byte) error { return s.write(progressFor(who, record)) }))
}

// pull calls Deps.Pull, and replaces the error hints that are about changing a placement. The name is "" for an alias that has nothing
// to pull.
func (c *Control) pull(ctx context.Context, name string, request api.Download, progress func([]byte) error) error {
	if name == "" {
		return pullNothing(progress)
	}

	err := c.deps.Pull(ctx, name, request, progress)
	switch {
	case errors.Is(err, cluster.ErrChanged):
		return withHint{err, "pull it again if you still want it"}
	case errors.Is(err, cluster.ErrTheirs):
		return withHint{err, "to keep that model, give it another name with `ollama cp` first"}
	case errors.Is(err, cluster.ErrContradiction) && !hasPlacement(request):
		return withHint{err, "`ollamamax doctor` checks each node"}
	}
	return err
}

func hasPlacement(request api.Download) bool {
	return request.Replicas != nil || len(request.Nodes) > 0
}

// beginDownload responds as soon as a download has begun.
func (c *Control) beginDownload(w http.ResponseWriter, r *http.Request, name string, request api.Download) {
	var warnings []string
	err := c.pull(r.Context(), name, request, func(record []byte) error {
		var said struct {
			Status  string `json:"Status"`
			Warning string `json:"Warning"`
		}
		if json.Unmarshal(record, &said) == nil && said.Warning != "" && said.Status != api.Success { // the success repeats them
			warnings = append(warnings, said.Warning)
		}
		return nil
	})
	if err != nil {
		c.failWith(w, r, err)
		return
	}
	m, _ := c.find(cmp.Or(name, r.PathValue("model")))
	if cluster.CallerOf(r.Context()).Restricted() { // a warning may name nodes
		c.show(w, r, http.StatusAccepted, m)
		return
	}
	c.show(w, r, http.StatusAccepted, api.Downloading{Model: m, Warning: strings.Join(warnings, "; ")})
}

func (c *Control) cancelDownload(r *http.Request) (int, any, error) {
	name, err := modelOf(r)
	if err != nil {
		return 0, nil, err
	}
	if model, err := c.resolvePull(r); err == nil && model != "" {
		name = model
	}
	return http.StatusNoContent, nil, c.deps.CancelPull(r.Context(), name)
}

// end ends a stream. An error becomes its last record, or the whole response if the stream has no records yet.
func (c *Control) end(s *stream, err error) {
	switch {
	case err == nil:
		s.begin()
	case !s.begun:
		c.failWith(s.w, s.r, err)
		return
	default:
		_, e := explainTo(cluster.CallerOf(s.r.Context()), err)
		if last, err := json.Marshal(c.errorBody(e)); err == nil { // our own types always marshal
			_ = s.write(last) // fails only if the client is gone
		}
	}
	_ = s.control.SetWriteDeadline(time.Time{}) // the client may send more requests on this connection
}

// stream is a response with one record on each line. Until the first record, the response can still become an error.
type stream struct {
	w       http.ResponseWriter
	r       *http.Request
	control *http.ResponseController
	begun   bool
}

func (s *stream) begin() {
	if !s.begun {
		s.begun = true
		s.w.Header().Set("Content-Type", linesType)
		s.w.WriteHeader(http.StatusOK)
	}
}

// write sends a record without buffering.
func (s *stream) write(record []byte) error {
	s.begin()
	_ = s.control.SetWriteDeadline(time.Now().Add(writeTimeout)) // not all connections support this
	line := append(bytes.TrimRight(bytes.Clone(record), "\n"), '\n')
	if _, err := s.w.Write(line); err != nil {
		return fmt.Errorf("send progress to client: %w", err)
	}
	if err := s.control.Flush(); err != nil {
		return fmt.Errorf("send progress to client: %w", err)
	}
	return nil
}
