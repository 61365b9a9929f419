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
	received atomic.Int64          // bytes, over all connections
	failure  atomic.Pointer[error] // the result of the last request
}

// Blob returns the blob with the given digest and size. It sends no request.
func (r *Remote) Blob(digest string, size int64) *Blob {
	return &Blob{remote: r, digest: digest, size: size}
}

// Open reads a single range of a blob whose size is not known, as Blob.Open does. A range at the start works with every registry.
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
	return b.open(&blobReader{ctx: ctx, blob: b, left: b.size, acceptsWhole: true})
}

func (b *Blob) open(r *blobReader) (io.ReadCloser, error) {
	if r.left == 0 {
		return r, nil
	}
	if err := b.retry(r.ctx, r.connect); err != nil {
		// A response may be open, if the context ended just after it arrived.
		r.disconnect(nil)
		return nil, b.wrap(err)
	}
	return r, nil
}

// retry repeats a request for as long as any connection receives bytes of the blob, because a registry may refuse only some of them.
func (b *Blob) retry(ctx context.Context, try func() error) error {
	for {
		before := b.received.Load()
		err := retry(ctx, blobPatience, func() error {
			err := try()
			b.failure.Store(&err)
			return err
		})
		if !errors.Is(err, ErrUnavailable) || b.received.Load() == before {
			return err
		}
	}
}

// WhySilent says why no bytes arrive. A request that hangs has no error yet.
func (b *Blob) WhySilent() string {
	if err := b.failure.Load(); err != nil && *err != nil {
		return b.wrap(*err).Error()
	}
	return b.remote.base.Host + " sends no data"
}

// wrap turns an error into a sentence for the user.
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
	isWhole := length == b.size
	if location := b.location.Load(); location != nil {
		resp, err := b.getRange(ctx, location, byteRange, isWhole)
		if err == nil || isRefusal(err) {
			return resp, err
		}

		// The URL has failed, so forget it. After a final error it may be a signed URL that has expired, and the registry has a new one.
		b.location.CompareAndSwap(location, nil)
		if !isFinal(err) {
			return nil, err
		}
	}
	return b.getRange(ctx, r.base.JoinPath("blobs", "sha256:"+b.digest), byteRange, isWhole)
}

// blobReader reads a range of a blob. After a failed read, it sends a new request for the rest.
type blobReader struct {
	ctx          context.Context
	blob         *Blob
	offset       int64 // of the next byte
	left         int64
	acceptsWhole bool // if the registry ignores the range, drop the bytes before it
	err          error

	// These belong to the current request. If resp is nil, a new request is needed.
	conn *connection
	resp *response
	body io.Reader
}

// connect requests the rest of the range.
func (r *blobReader) connect() (err error) {
	remote := r.blob.remote
	if r.conn, err = remote.client.throttle.acquire(r.ctx, remote.base.Host); err != nil {
		return err
	}

	r.resp, err = r.blob.get(r.ctx, r.offset, r.left)
	if err != nil {
		r.disconnect(err)
		return err
	}
	r.conn.accepted()

	r.body = r.resp
	if r.blob.Limit != nil {
		r.body = r.blob.Limit(r.ctx, r.resp)
	}
	if err := r.seek(); err != nil {
		r.disconnect(err)
		return err
	}
	return nil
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

	// The registry has ignored the range, and sends the whole blob.
	if !r.acceptsWhole && r.left < r.blob.size {
		return finalError{ErrNoRanges}
	}
	_, err := io.CopyN(io.Discard, r.body, r.offset)
	return noEOF(err)
}

// disconnect ends the current request, if there is one. The cause is the request's error, or nil.
func (r *blobReader) disconnect(cause error) {
	if r.resp != nil {
		r.resp.Close()
		r.resp = nil
	}
	if r.conn != nil {
		r.conn.release(cause)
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
			// An error that comes with bytes can wait, because the next read returns it again.
			return nil
		}
		r.disconnect(err)
		return noEOF(err)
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

// noEOF turns the end of a response into an error.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
