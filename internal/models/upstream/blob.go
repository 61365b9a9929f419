package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
)

// Blob is a blob at a registry. It is safe for concurrent use.
type Blob struct {
	// Limit, if it is set before the first Open, wraps the body of each response to limit its speed.
	Limit func(context.Context, io.Reader) io.Reader

	remote *Remote
	digest string
	size   int64
	// location is where the registry has last redirected to, usually a CDN. Further ranges are requested there, which saves a round trip
	// each and spares the registry's rate limit.
	location atomic.Pointer[url.URL]
	received atomic.Int64 // bytes, over all connections
}

// Blob returns the blob with the given digest and size. It sends no request.
func (r *Remote) Blob(digest string, size int64) *Blob {
	return &Blob{remote: r, digest: digest, size: size}
}

// Open is Blob.Open for a single range of a blob. A range at the start of the blob works with every registry.
func (r *Remote) Open(ctx context.Context, blob string, offset, length int64) (io.ReadCloser, error) {
	return r.Blob(blob, offset+length).Open(ctx, offset, length)
}

// Open returns a reader for a range of the blob. If a read fails, the reader continues where it stopped, and returns an error only after
// blobPatience without a new byte. The error is ErrNoRanges if the registry sends the whole blob instead. The reader is not safe for
// concurrent use.
func (b *Blob) Open(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
	return b.open(&blobReader{ctx: ctx, blob: b, offset: offset, left: length})
}

// OpenWhole is like Open for the whole blob, and works with a registry that ignores ranges. After a failed read, such a registry sends the
// blob from its start again, and the reader drops what it has returned already.
func (b *Blob) OpenWhole(ctx context.Context) (io.ReadCloser, error) {
	return b.open(&blobReader{ctx: ctx, blob: b, left: b.size, skips: true})
}

func (b *Blob) open(r *blobReader) (io.ReadCloser, error) {
	if r.left == 0 {
		return r, nil
	}
	if err := b.retry(r.ctx, r.connect); err != nil {
		r.disconnect(nil) // the context may have ended just after the response came
		return nil, b.wrap(err)
	}
	return r, nil
}

// retry repeats a request for as long as any connection receives bytes of the blob, because a registry may refuse only some of them.
func (b *Blob) retry(ctx context.Context, try func() error) error {
	for {
		before := b.received.Load()
		err := retry(ctx, blobPatience, try)
		if !errors.Is(err, ErrUnavailable) || b.received.Load() == before {
			return err
		}
	}
}

func (b *Blob) wrap(err error) error {
	return b.remote.explain(err, "a file of "+b.remote.name.String())
}

// get requests a range. It returns the response if its status is 200 or 206.
func (b *Blob) get(ctx context.Context, offset, length int64) (*response, error) {
	r := b.remote
	if err := r.client.throttle.wait(ctx, r.base.Host); err != nil {
		return nil, err
	}

	byteRange := fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)
	isWhole := length == b.size // then no other range needs the URL
	if location := b.location.Load(); location != nil {
		resp, err := b.getRange(ctx, location, byteRange, isWhole)
		if err == nil || isRefusal(err) {
			return resp, err
		}
		b.location.CompareAndSwap(location, nil)
		if !isFinal(err) {
			return nil, err
		}
		// A signed URL expires, and the registry has a new one.
	}
	return b.getRange(ctx, r.base.JoinPath("blobs", "sha256:"+b.digest), byteRange, isWhole)
}

type blobReader struct {
	ctx    context.Context
	blob   *Blob
	offset int64 // of the next byte
	left   int64
	skips  bool        // if the registry ignores the range, drop the bytes before it
	conn   *connection // of resp
	resp   *response   // nil: a new request is needed
	body   io.Reader   // of resp
	err    error
}

// connect requests the rest of the range.
func (r *blobReader) connect() (err error) {
	remote := r.blob.remote
	if r.conn, err = remote.client.throttle.acquire(r.ctx, remote.base.Host); err != nil {
		return err
	}
	if r.resp, err = r.blob.get(r.ctx, r.offset, r.left); err == nil {
		r.conn.accepted()
		r.body = r.resp
		if r.blob.Limit != nil {
			r.body = r.blob.Limit(r.ctx, r.resp)
		}
		err = r.seek()
	}
	if err != nil {
		r.disconnect(err)
	}
	return err
}

// seek makes sure that the next byte of a new response is the first one of the range.
func (r *blobReader) seek() error {
	if r.resp.StatusCode == http.StatusPartialContent {
		if got := r.resp.Header.Get("Content-Range"); !strings.HasPrefix(got, fmt.Sprintf("bytes %d-", r.offset)) {
			return finalError{fmt.Errorf("registry sent the wrong range (%q instead of the bytes from %d onwards)",
				printable(got), r.offset)}
		}
		return nil
	}
	if !r.skips && r.left < r.blob.size {
		return finalError{ErrNoRanges}
	}
	_, err := io.CopyN(io.Discard, r.body, r.offset)
	return unexpected(err)
}

// disconnect ends the request, if there is one. Why is its error, or nil.
func (r *blobReader) disconnect(why error) {
	if r.resp != nil {
		r.resp.Close()
		r.resp = nil
	}
	if r.conn != nil {
		r.conn.release(why)
		r.conn = nil
	}
}

func (r *blobReader) Read(p []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	if r.left == 0 {
		return 0, io.EOF
	}
	if len(p) == 0 {
		return 0, nil
	}
	n := 0
	err := r.blob.retry(r.ctx, func() (err error) {
		if r.resp == nil {
			if err := r.connect(); err != nil {
				return err
			}
		}
		n, err = r.body.Read(p[:min(int64(len(p)), r.left)])
		if n > 0 || err == nil {
			return nil // the next read returns the same error
		}
		r.disconnect(err)
		return unexpected(err)
	})
	r.blob.received.Add(int64(n))
	r.offset += int64(n)
	r.left -= int64(n)
	if err != nil {
		r.err = r.blob.wrap(err)
	}
	return n, r.err
}

func (r *blobReader) Close() error {
	r.disconnect(nil)
	if r.err == nil {
		r.err = errors.New("read of a closed blob")
	}
	return nil
}

// unexpected turns the end of a response into an error.
func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
