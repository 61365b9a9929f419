package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"
)

// response is a response whose reads fail with ErrStalled if no byte arrives for Config.Stall. Time between the reads does not count.
type response struct {
	*http.Response
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	stall  time.Duration
}

func (r *response) Read(p []byte) (int, error) {
	r.timer.Reset(r.stall)
	n, err := r.Body.Read(p)
	r.timer.Stop()
	if err != nil && err != io.EOF && r.ctx.Err() != nil {
		err = context.Cause(r.ctx)
	}
	return n, err
}

func (r *response) Close() {
	r.timer.Stop()
	r.Body.Close()
	r.cancel(nil)
}

// request sends a single request and returns the response, whatever its status.
func (r *Remote) request(ctx context.Context, via *http.Client, at *url.URL, header http.Header) (*response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stall := r.client.cfg.Stall
	timer := time.AfterFunc(stall, func() { cancel(fmt.Errorf("%w: no data for %v", ErrStalled, stall)) })
	defer timer.Stop()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		cancel(nil)
		return nil, finalError{err}
	}
	maps.Copy(req.Header, header)
	// A range must refer to the uncompressed bytes.
	req.Header.Set("Accept-Encoding", "identity")

	resp, err := via.Do(req)
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		// The error must not show the path or the query, where a mirror's URL may have a secret.
		urlErr.URL = at.Scheme + "://" + at.Host
	}
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		cancel(nil)
		return nil, err
	}
	return &response{Response: resp, ctx: ctx, cancel: cancel, timer: timer, stall: stall}, nil
}
