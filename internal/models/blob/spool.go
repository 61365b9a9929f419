package blob

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/shirou/gopsutil/v4/host"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Spool is a folder of blobs that are being downloaded. Each has two files: DIGEST.data is a sparse file with the bytes, and DIGEST.state
// says which pieces are stored. Only one process at a time may use the folder.
type Spool struct {
	// Piece is the size of a piece in bytes. Only tests change it.
	Piece int64

	dir  string
	boot int64 // when the machine started, in seconds since 1970

	mu     sync.Mutex
	closed bool
	open   map[string]*Partial

	usesMu sync.Mutex // guards uses; never held while a file is deleted
	uses   map[string]*usage
}

// usage counts the current users of a blob.
type usage struct {
	count int
	last  time.Time // when the last user finished
}

// OpenSpool opens a folder, and creates it if needed.
func OpenSpool(dir string) (*Spool, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make folder: %w", err)
	}
	files, err := sharedfile.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read folder: %w", err)
	}
	removeEarlierFiles(dir, files)

	// The boot time shows whether a restart may have lost unsynced pieces. If it is unknown, Partial.Verify detects the loss.
	boot, err := host.BootTime()
	if err != nil {
		boot = 0
	}

	return &Spool{
		Piece: PieceSize,
		dir:   dir,
		boot:  int64(boot),
		open:  map[string]*Partial{},
		uses:  map[string]*usage{},
	}, nil
}

// Close syncs and closes all Partials. Their files stay.
func (s *Spool) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = true
	var errs []error
	for _, p := range s.open {
		errs = append(errs, p.Sync(), p.close())
	}
	clear(s.open)
	return errors.Join(errs...)
}

// Digests lists the blobs in the folder.
func (s *Spool) Digests() (all []string, err error) {
	entries, err := sharedfile.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("read folder: %w", err)
	}

	for _, e := range entries {
		if digest, ok := strings.CutSuffix(e.Name(), ".data"); ok && cluster.IsDigest(digest) {
			all = append(all, digest)
		}
	}
	return all, nil
}

// Open returns the Partial of a blob of the given size. It has the pieces that were stored earlier. All callers share
// one Partial for each blob.
func (s *Spool) Open(digest string, size int64) (*Partial, error) {
	if !cluster.IsDigest(digest) || size < 0 {
		return nil, fmt.Errorf("open blob %.80q of %d bytes: %w", digest, size, fs.ErrInvalid)
	}
	return s.get(digest, size)
}

// Get returns the Partial of a blob in the folder, or fs.ErrNotExist.
func (s *Spool) Get(digest string) (*Partial, error) {
	if !cluster.IsDigest(digest) {
		return nil, fs.ErrNotExist
	}
	return s.get(digest, -1)
}

// get returns the shared Partial of a blob, and opens it if needed. With a negative size, the blob must exist and keeps its size.
func (s *Spool) get(digest string, size int64) (*Partial, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, fmt.Errorf("open blob %.12s: %w", digest, fs.ErrClosed)
	}

	p := s.open[digest]
	if p != nil && (size < 0 || p.size == size) {
		return p, nil
	}
	if _, err := os.Stat(s.path(digest) + ".data"); err != nil && size < 0 {
		return nil, fmt.Errorf("open blob %.12s: %w", digest, err)
	}

	// If the blob is open, an earlier caller gave another size, and the blob starts over.
	if p != nil {
		if err := p.close(); err != nil {
			return nil, err
		}
		delete(s.open, digest)
	}

	p, err := openPartial(s.path(digest), digest, size, s.Piece, s.boot)
	if err != nil {
		return nil, fmt.Errorf("open blob %.12s: %w", digest, asFull(err))
	}
	s.open[digest] = p
	return p, nil
}

// Received returns the number of bytes of a blob that have been received, or 0 if the folder does not have the blob.
func (s *Spool) Received(digest string) int64 {
	p, err := s.Get(digest)
	if err != nil {
		return 0
	}
	return p.Received()
}

// Link verifies a blob and makes a hard link to it. If a file exists at the path, Link keeps that file and returns no error.
func (s *Spool) Link(ctx context.Context, digest, path string) error {
	p, err := s.Get(digest)
	if err == nil {
		err = p.Verify(ctx)
	}
	if err == nil {
		err = p.Sync()
	}
	if err == nil {
		err = os.Link(s.path(digest)+".data", path)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("link blob: %w", err)
	}
	return nil
}

// Sync writes the stored pieces of a blob to the disk, so that they survive a power failure.
func (s *Spool) Sync(digest string) error {
	p, err := s.Get(digest)
	if err != nil {
		return err
	}
	if err := p.Sync(); err != nil {
		return err
	}
	return atomicfile.SyncFolder(s.dir)
}

// Unlink removes a hard link that Link made. A missing file is no error, and any other file stays.
func (s *Spool) Unlink(digest, path string) error {
	blob, err := os.Stat(s.path(digest) + ".data")
	if err != nil {
		// Without the blob, there is no way to know whether the file is a link to it.
		return nil
	}

	link, err := os.Lstat(path)
	if err == nil && os.SameFile(blob, link) {
		err = sharedfile.Remove(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("unlink blob: %w", err)
	}
	return nil
}

// Remove deletes a blob from the folder. A missing blob is no error.
func (s *Spool) Remove(digest string) error {
	if !cluster.IsDigest(digest) {
		return fmt.Errorf("remove blob %.80q: %w", digest, fs.ErrInvalid)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	if p := s.open[digest]; p != nil {
		errs = append(errs, p.close())
		delete(s.open, digest)
	}

	for _, ext := range []string{".state", ".data"} {
		if err := sharedfile.Remove(s.path(digest) + ext); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// Use protects a blob from Sweep until done is called.
func (s *Spool) Use(digest string) (done func()) {
	s.usesMu.Lock()
	defer s.usesMu.Unlock()

	u := s.usageOf(digest)
	u.count++

	return func() {
		s.usesMu.Lock()
		defer s.usesMu.Unlock()
		u.count--
		u.last = time.Now()
	}
}

// InUse reports whether a caller of Use still needs a blob.
func (s *Spool) InUse(digest string) bool {
	s.usesMu.Lock()
	defer s.usesMu.Unlock()
	u := s.uses[digest]
	return u != nil && u.count > 0
}

// usageOf returns the entry of a blob in s.uses, and creates it if needed. The caller holds s.usesMu.
func (s *Spool) usageOf(digest string) *usage {
	u := s.uses[digest]
	if u == nil {
		u = &usage{}
		s.uses[digest] = u
	}
	return u
}

// Sweep removes the blobs that nobody has used for the given time, unless keep returns true.
func (s *Spool) Sweep(now time.Time, unused time.Duration, keep func(digest string) bool) error {
	digests, err := s.Digests()
	if err != nil {
		return err
	}

	var errs []error
	kept := map[string]bool{}
	for _, digest := range digests {
		wanted := keep(digest)

		// A blob counts as used now if the caller wants it, or if no earlier use is known.
		s.usesMu.Lock()
		u := s.usageOf(digest)
		if wanted || u.last.IsZero() {
			u.last = now
		}
		kept[digest] = u.count > 0 || now.Sub(u.last) < unused
		s.usesMu.Unlock()

		if !kept[digest] {
			errs = append(errs, s.Remove(digest))
		}
	}

	s.usesMu.Lock()
	defer s.usesMu.Unlock()
	maps.DeleteFunc(s.uses, func(digest string, u *usage) bool { return u.count == 0 && !kept[digest] })
	return errors.Join(errs...)
}

func (s *Spool) path(digest string) string { return filepath.Join(s.dir, digest) }
