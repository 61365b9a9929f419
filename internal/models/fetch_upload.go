package models

import (
	"context"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// largePieces is the number of pieces above which it takes noticeable time to copy, hash or delete a blob.
const largePieces = 16

func (m *Models) isLarge(size int64) bool { return size > largePieces*m.spool.Piece }

// upload is a blob that is sent to the engine while it arrives.
//
// An Ollama that pulls a blob hashes it only after the last byte, but it hashes an uploaded blob as it arrives. So the model is ready soon
// after the transfer, and the engine's pull finds the blob in its folder. An upload that is cancelled or fails leaves nothing behind, while
// the files of a cancelled pull stay until Ollama restarts. After a failed upload, the engine pulls the blob.
type upload struct {
	sent atomic.Int64 // bytes
	done chan struct{}
}

// beginUpload begins the upload of a blob, or joins that of another job. It returns a channel that is closed when the upload has ended; nil
// if the blob gets to the engine in another way. The upload ends with ctx.
func (m *Models) beginUpload(ctx context.Context, s *supply.Supply) <-chan struct{} {
	if m.canLinkBlobs() || !m.isLarge(s.Blob.Size) {
		return nil
	}
	if m.engineHasBegun(s.Blob.Digest) {
		return nil
	}

	u := &upload{done: make(chan struct{})}
	if other, running := m.uploads.LoadOrStore(s.Blob.Digest, u); running {
		return other.(*upload).done
	}

	end := func() {
		m.uploads.Delete(s.Blob.Digest)
		close(u.done)
	}
	_, running := m.life.Go(func(context.Context) {
		defer end()
		if err := m.sendUpload(ctx, s, u); err != nil && ctx.Err() == nil {
			m.deps.Log.Debug("cannot upload a blob to the engine; it will pull the blob instead", "blob", short(s.Blob.Digest), "err", err)
		}
	})
	if !running {
		end()
	}
	return u.done
}

// engineHasBegun reports whether the engine has a part of a blob. It should then pull the rest, because only that removes its
// partial files.
func (m *Models) engineHasBegun(digest string) bool {
	folder := m.readableFolder()
	return folder != "" && folder.OnDisk(digest) > 0
}

// readableFolder returns the engine's folder; "" if it is unknown or cannot be read.
func (m *Models) readableFolder() blob.Folder {
	if dir := m.stock.Folder(); dir != nil {
		return blob.Folder(dir.Dir())
	}
	return ""
}

// sendUpload uploads a blob from the moment at which it begins to arrive.
func (m *Models) sendUpload(ctx context.Context, s *supply.Supply, u *upload) error {
	// Wait until the download has begun, or has already ended.
	select {
	case <-s.Downloading():
	case <-s.Coming():
	case <-s.Done():
		if s.Err() != nil {
			// The job reports the failed download itself.
			return nil
		}
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	body := &uploadBody{
		upload: u,
		drops:  s.Partial().Drops(),
		from:   waitingReader{ctx: ctx, supply: s, end: s.Blob.Size},
	}
	return m.install.Upload(ctx, s.Blob, body)
}

// uploaded returns how many bytes of a blob the engine has in the temporary file of an upload.
func (m *Models) uploaded(digest string) int64 {
	if u, running := m.uploads.Load(digest); running {
		return u.(*upload).sent.Load()
	}
	return 0
}

// uploadBody reads a blob while it arrives. It holds the last bytes back until the blob is verified, because Ollama would keep a wrong blob
// under another name.
type uploadBody struct {
	upload *upload
	from   waitingReader
	drops  int // how often the blob had been discarded as corrupted when the upload began
}

func (b *uploadBody) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	if n > 0 && b.from.offset == b.from.end {
		if err := b.awaitVerified(); err != nil {
			return 0, err
		}
	}
	b.upload.sent.Add(int64(n))
	return n, err
}

// awaitVerified returns nil when the bytes that were read are known to match the digest.
func (b *uploadBody) awaitVerified() error {
	s := b.from.supply
	select {
	case <-s.Done():
	case <-b.from.ctx.Done():
		return context.Cause(b.from.ctx)
	}

	// If the blob was discarded and downloaded again, it is right now, but the bytes that were sent before may be wrong.
	if s.Err() == nil && s.Partial().Drops() != b.drops {
		return blob.ErrWrong
	}
	return s.Err()
}
