package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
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
func (r *Remote) request(ctx context.Context, at *url.URL, header http.Header) (*response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stall := r.client.cfg.Stall
	timer := time.AfterFunc(stall, func() { cancel(fmt.Errorf("%w: no data for %v", ErrStalled, stall)) })
	defer timer.Stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		cancel(nil)
		return nil, finalError{err}
	}
	for key, values := range header {
		req.Header[key] = values
	}
	req.Header.Set("Accept-Encoding", "identity") // a range must refer to the uncompressed bytes
	resp, err := r.client.http.Do(req)
	if failed := (*url.Error)(nil); errors.As(err, &failed) {
		failed.URL = at.Scheme + "://" + at.Host // the path or the query of a mirror may have a secret
	}
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		cancel(nil)
		return nil, err
	}
	return &response{resp, ctx, cancel, timer, stall}, nil
}

// Open returns a reader for a range of a blob. If a read fails, the reader continues where it stopped, and returns an error only after several
// attempts. It is not safe for concurrent use.
func (r *Remote) Open(ctx context.Context, blob string, offset, length int64) (io.ReadCloser, error) {
	b := &blobReader{ctx: ctx, remote: r, blob: blob, offset: offset, left: length}
	if length == 0 {
		return b, nil
	}
	if err := r.retry(ctx, b.open); err != nil {
		return nil, b.wrap(err)
	}
	return b, nil
}

type blobReader struct {
	ctx    context.Context
	remote *Remote
	blob   string
	offset int64 // of the next byte
	left   int64
	resp   *response // nil: a new request is needed
	err    error
}

func (b *blobReader) wrap(err error) error {
	return fmt.Errorf("read blob %s of %s from %s: %w", b.blob, b.remote.name, b.remote.base.Host, err)
}

// open requests the rest of the range.
func (b *blobReader) open() error {
	resp, err := b.remote.get(b.ctx, b.remote.base.JoinPath("blobs", "sha256:"+b.blob), http.Header{
		"Range": {fmt.Sprintf("bytes=%d-%d", b.offset, b.offset+b.left-1)}})
	if err != nil {
		return err
	}
	switch resp.StatusCode {
	case http.StatusPartialContent:
		if got := resp.Header.Get("Content-Range"); !strings.HasPrefix(got, fmt.Sprintf("bytes %d-", b.offset)) {
			err = finalError{fmt.Errorf("registry sent the wrong range (%q instead of the bytes from %d onwards)", printable(got), b.offset)}
		}
	case http.StatusOK:
		if b.offset != 0 {
			err = finalError{errors.New("registry does not support range requests")}
		}
	default:
		err = statusError(resp)
	}
	if err != nil {
		resp.Close()
		return err
	}
	b.resp = resp
	return nil
}

func (b *blobReader) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	if b.left == 0 {
		return 0, io.EOF
	}
	if len(p) == 0 {
		return 0, nil
	}
	n := 0
	err := b.remote.retry(b.ctx, func() (err error) {
		if b.resp == nil {
			if err := b.open(); err != nil {
				return err
			}
		}
		n, err = b.resp.Read(p[:min(int64(len(p)), b.left)])
		if n > 0 || err == nil {
			return nil // the next read returns the same error
		}
		b.resp.Close()
		b.resp = nil
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return err
	})
	b.offset, b.left = b.offset+int64(n), b.left-int64(n)
	if err != nil {
		b.err = b.wrap(err)
	}
	return n, b.err
}

func (b *blobReader) Close() error {
	if b.resp != nil {
		b.resp.Close()
		b.resp = nil
	}
	if b.err == nil {
		b.err = errors.New("read of a closed blob")
	}
	return nil
}
