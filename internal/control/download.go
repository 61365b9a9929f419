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
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	name, request, err := c.readDownload(r)
	if err != nil {
		c.failWith(w, r, err)
		return
	}

	if !request.Stream {
		c.beginDownload(w, r, name, request)
		return
	}

	s := newStream(w, r)
	who := cluster.CallerOf(r.Context())
	err = c.pull(r.Context(), name, request, func(record []byte) error { return s.write(progressFor(who, record)) })
	c.endStream(s, err)
}

// readDownload returns the model to pull and the request's options, with nodes as ids. The name is "" for an alias that has nothing to
// pull.
func (c *Control) readDownload(r *http.Request) (name string, request api.Download, err error) {
	name, err = c.resolvePull(r)
	if err != nil {
		return "", request, err
	}
	if err := decode(r, &request); err != nil {
		return "", request, err
	}

	request.Nodes, err = c.nodeIDs(request.Nodes)
	if err != nil {
		return "", request, err
	}
	if name == "" && hasPlacement(request) {
		return "", request, errIsAlias(r.PathValue("model"))
	}
	return name, request, nil
}

// pull calls Deps.Pull with a name from readDownload. Some errors get another hint, because their usual one is about changing a placement.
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
		var progress struct {
			Status  string `json:"Status"`
			Warning string `json:"Warning"`
		}
		// The final record only repeats the earlier warnings.
		err := json.Unmarshal(record, &progress)
		if err == nil && progress.Warning != "" && progress.Status != api.Success {
			warnings = append(warnings, progress.Warning)
		}
		return nil
	})
	if err != nil {
		c.failWith(w, r, err)
		return
	}

	m, _ := c.findModel(cmp.Or(name, r.PathValue("model")))
	if cluster.CallerOf(r.Context()).Restricted() {
		// A key that is restricted to some models gets no warnings, because they may name nodes.
		c.show(w, r, http.StatusAccepted, m)
		return
	}
	c.show(w, r, http.StatusAccepted, api.Downloading{Model: m, Warning: strings.Join(warnings, "; ")})
}

func (c *Control) cancelDownload(r *http.Request) (int, any, error) {
	name, err := c.modelToCancel(r)
	if err != nil {
		return 0, nil, err
	}
	return http.StatusNoContent, nil, c.deps.CancelPull(r.Context(), name)
}

// modelToCancel is like modelOf, but returns the model behind an alias, because downloads and copies run under that name.
func (c *Control) modelToCancel(r *http.Request) (string, error) {
	if model, err := c.resolvePull(r); err == nil && model != "" {
		return model, nil
	}
	return modelOf(r)
}

// endStream ends a stream. An error becomes its last record, or the whole response if the stream has no records yet.
func (c *Control) endStream(s *stream, err error) {
	switch {
	case err == nil:
		s.begin()
	case !s.begun:
		c.failWith(s.w, s.r, err)
		return
	default:
		status, e := explainTo(cluster.CallerOf(s.r.Context()), err)
		// If the client has only stopped watching, the change itself may still succeed.
		if s.r.Context().Err() == nil {
			cluster.NoteFailure(s.r.Context(), status)
		}

		// The write fails only if the client is gone.
		_ = s.write(marshal(c.errorBody(e)))
	}

	// The deadline is cleared because the client may send more requests on this connection.
	_ = s.control.SetWriteDeadline(time.Time{})
}

// stream is a response with one record on each line. Until the first record, the response can still become an error.
type stream struct {
	w       http.ResponseWriter
	r       *http.Request
	control *http.ResponseController
	begun   bool
}

func newStream(w http.ResponseWriter, r *http.Request) *stream {
	return &stream{w: w, r: r, control: http.NewResponseController(w)}
}

// begin sends the response's header, once.
func (s *stream) begin() {
	if !s.begun {
		s.begun = true
		s.w.Header().Set("Content-Type", ndjsonType)
		s.w.WriteHeader(http.StatusOK)
	}
}

// write sends a record without buffering.
func (s *stream) write(record []byte) error {
	s.begin()
	extendWriteDeadline(s.control)

	line := append(bytes.TrimRight(bytes.Clone(record), "\n"), '\n')
	if _, err := s.w.Write(line); err != nil {
		return fmt.Errorf("send progress to client: %w", err)
	}
	if err := s.control.Flush(); err != nil {
		return fmt.Errorf("send progress to client: %w", err)
	}
	return nil
}
