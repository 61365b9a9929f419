package blob

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// The states of a piece. Killing the process loses no written piece, because the kernel holds its pages. A power failure may lose
// pieces that were not synced, so a written piece counts only until the machine restarts.
const (
	absent byte = iota
	written
	synced
)

// syncAfter is the number of written pieces at which they are synced to the disk.
const syncAfter = 64

// The state file begins with a header: the machine's boot time (8 bytes), and a byte that is 1 if the digest was verified.
// One byte follows for the state of each piece.
const (
	verifiedOffset = 8
	headerSize     = 9
)

// file has the methods of *os.File that a Partial uses. Tests replace it with a full disk.
type file interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Sync() error
}

// Partial is a blob that is being downloaded in pieces. A sparse data file has the bytes, and a state file records which pieces are
// stored. Its methods may be called from many goroutines.
type Partial struct {
	digest    string
	size      int64
	pieceSize int64
	data      file
	state     file

	incomplete atomic.Int64 // bytes received of pieces that are not complete

	syncing sync.Mutex // held during a sync; taken before mu

	mu       sync.Mutex
	pieces   []byte // absent, written or synced
	missing  int
	unsynced int // written pieces
	drops    int // how often all pieces were dropped, because the blob was wrong
	verified bool
	closed   bool
	changed  chan struct{}
}

// openPartial opens a blob's files, or creates them. If size is negative, the size of the existing data file counts.
func openPartial(path, digest string, size, pieceSize, boot int64) (_ *Partial, err error) {
	// The data file may get a hard link in an engine's folder, which that engine must be able to delete.
	data, err := sharedfile.OpenOrCreate(path + ".data")
	if err != nil {
		return nil, err
	}
	state, err := sharedfile.OpenOrCreate(path + ".state")
	if err != nil {
		return nil, errors.Join(err, data.Close())
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, data.Close(), state.Close())
		}
	}()

	info, err := data.Stat()
	if err != nil {
		return nil, err
	}
	if size < 0 {
		size = info.Size()
	}

	p := &Partial{
		digest:    digest,
		size:      size,
		pieceSize: pieceSize,
		data:      data,
		state:     state,
		changed:   make(chan struct{}),
		pieces:    make([]byte, (size+pieceSize-1)/pieceSize),
	}

	// A data file of another size holds nothing of this blob.
	isNew := info.Size() != size
	if !isNew {
		if err := p.readState(boot); err != nil {
			return nil, err
		}
	}
	for _, s := range p.pieces {
		switch s {
		case absent:
			p.missing++
		case written:
			p.unsynced++
		}
	}
	p.verified = p.verified && p.missing == 0

	// The state is overwritten in place, and before the data file gets its size. So a power failure or a full disk loses no known piece.
	content := p.encodeState(boot)
	if _, err := state.WriteAt(content, 0); err != nil {
		return p, err
	}
	if err := state.Truncate(int64(len(content))); err != nil {
		return p, err
	}
	if isNew {
		return p, resetData(data, info.Size(), size)
	}
	return p, nil
}

// resetData turns a data file into an empty sparse file of the new size.
func resetData(data *os.File, oldSize, newSize int64) error {
	// A new file must not be truncated to zero, because ext4 would then write it to the disk when it is closed.
	if oldSize > 0 {
		if err := data.Truncate(0); err != nil {
			return err
		}
	}
	return errors.Join(makeSparse(data), data.Truncate(newSize))
}

// encodeState returns the content of the state file.
func (p *Partial) encodeState(boot int64) []byte {
	header := make([]byte, headerSize)
	binary.BigEndian.PutUint64(header, uint64(boot))
	if p.verified {
		header[verifiedOffset] = 1
	}
	return append(header, p.pieces...)
}

// clockStep is how many seconds a machine's boot time may seem to move when its clock is set.
const clockStep = 5

// readState reads which pieces are stored. If the machine was restarted, pieces that were not synced count as absent.
func (p *Partial) readState(boot int64) error {
	// One extra byte shows whether the file is longer than expected.
	expected := headerSize + len(p.pieces)
	content := make([]byte, expected+1)
	n, err := p.state.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	switch {
	case n == expected:
		copy(p.pieces, content[headerSize:])
		p.verified = content[verifiedOffset] == 1

		savedBoot := int64(binary.BigEndian.Uint64(content))
		rebooted := savedBoot < boot-clockStep || savedBoot > boot+clockStep
		if rebooted {
			p.pieces = bytes.ReplaceAll(p.pieces, []byte{written}, []byte{absent})
		}
	case n > expected:
		p.adoptEarlierState()
	}
	return nil
}

// Size returns the size of the blob in bytes.
func (p *Partial) Size() int64 { return p.size }

// Len returns the number of pieces.
func (p *Partial) Len() int { return len(p.pieces) }

// Span returns the offset and the size of piece i.
func (p *Partial) Span(i int) (offset, n int64) {
	offset = int64(i) * p.pieceSize
	return offset, min(p.pieceSize, p.size-offset)
}

// Has reports whether piece i is stored.
func (p *Partial) Has(i int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pieces[i] != absent
}

// Have returns the stored pieces.
func (p *Partial) Have() Map {
	p.mu.Lock()
	defer p.mu.Unlock()

	m := NewMap(len(p.pieces))
	for i, s := range p.pieces {
		if s != absent {
			m.Set(i)
		}
	}
	return m
}

// Missing returns the number of pieces that are not stored.
func (p *Partial) Missing() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missing
}

// Verified reports whether the blob is complete and matches its digest.
func (p *Partial) Verified() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.verified
}

// Drops returns how often all pieces were dropped because the blob was wrong. Bytes that were read before a drop may be wrong.
func (p *Partial) Drops() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.drops
}

// Received returns the number of bytes received, including those of incomplete pieces.
func (p *Partial) Received() (n int64) {
	for i := range p.Len() {
		if p.Has(i) {
			_, length := p.Span(i)
			n += length
		}
	}
	return min(n+p.incomplete.Load(), p.size)
}

// Changed returns a channel that is closed when the set of stored pieces changes, or the Partial is closed.
func (p *Partial) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// notify wakes the callers that wait on Changed. The caller holds the lock.
func (p *Partial) notify() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// copyBuffer is a buffer for copying or hashing pieces.
type copyBuffer = [256 << 10]byte

var buffers = sync.Pool{New: func() any { return new(copyBuffer) }}

// Fill reads piece i and stores it if it arrives completely. If the piece is stored already, Fill reads and drops the bytes.
func (p *Partial) Fill(i int, from io.Reader) error {
	buf := buffers.Get().(*copyBuffer)
	defer buffers.Put(buf)

	// The bytes count as incomplete only until Fill returns. By then the piece is either stored or given up.
	var received int64
	defer func() { p.incomplete.Add(-received) }()

	offset, left := p.Span(i)
	for left > 0 {
		n, err := from.Read(buf[:min(left, int64(len(buf)))])
		if n == 0 && err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if n == 0 && err != nil {
			return fmt.Errorf("read piece %d of blob %.12s: %w", i, p.digest, err)
		}

		if err := p.write(i, buf[:n], offset); err != nil {
			return err
		}
		offset += int64(n)
		left -= int64(n)
		received += int64(n)
		p.incomplete.Add(int64(n))
	}
	return p.markWritten(i)
}

// write writes bytes of piece i, unless the piece is stored already.
func (p *Partial) write(i int, data []byte, offset int64) error {
	if p.Has(i) {
		return nil
	}
	if _, err := p.data.WriteAt(data, offset); err != nil {
		return fmt.Errorf("%w piece %d of blob %.12s: %w", ErrWrite, i, p.digest, asFull(err))
	}
	return nil
}

// markWritten records that piece i is complete, and syncs the files if enough pieces have been written.
func (p *Partial) markWritten(i int) error {
	p.mu.Lock()
	if p.pieces[i] != absent || p.closed {
		p.mu.Unlock()
		return nil
	}
	if _, err := p.state.WriteAt([]byte{written}, int64(headerSize+i)); err != nil {
		p.mu.Unlock()
		return fmt.Errorf("%w state of blob %.12s: %w", ErrWrite, p.digest, asFull(err))
	}

	p.pieces[i] = written
	p.missing--
	p.unsynced++
	p.notify()
	syncDue := p.unsynced >= syncAfter
	p.mu.Unlock()

	// There is no need to wait if another goroutine is syncing already.
	if syncDue && p.syncing.TryLock() {
		defer p.syncing.Unlock()
		return p.sync()
	}
	return nil
}

// Sync writes all stored pieces to the disk, so that they survive a power failure.
func (p *Partial) Sync() error {
	p.syncing.Lock()
	defer p.syncing.Unlock()
	return p.sync()
}

// sync does the work of Sync. The caller holds p.syncing.
func (p *Partial) sync() error {
	p.mu.Lock()
	before := bytes.Clone(p.pieces)
	idle := p.unsynced == 0 || p.closed
	p.mu.Unlock()
	if idle {
		return nil
	}

	err := p.data.Sync()

	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		err = p.markSynced(before)
	}
	if err != nil {
		return fmt.Errorf("%w the rest of blob %.12s: %w", ErrWrite, p.digest, asFull(err))
	}
	return nil
}

// markSynced records a sync of the data file, given the states of the pieces before it began. The sync may have missed pieces that
// arrived later, so those remain unsynced. The caller holds p.mu.
func (p *Partial) markSynced(before []byte) error {
	for i, state := range before {
		if state != written || p.pieces[i] != written {
			continue
		}
		if _, err := p.state.WriteAt([]byte{synced}, int64(headerSize+i)); err != nil {
			return err
		}
		p.pieces[i] = synced
		p.unsynced--
	}
	return p.state.Sync()
}

// ReadAt reads stored bytes, as an io.ReaderAt. It stops with ErrAbsent at the first byte that is missing.
func (p *Partial) ReadAt(b []byte, offset int64) (int, error) {
	if offset < 0 {
		return 0, fs.ErrInvalid
	}
	if offset >= p.size {
		return 0, io.EOF
	}

	// Find out how far the stored bytes reach without a gap.
	end := min(offset+int64(len(b)), p.size)
	storedEnd := offset
	for i := int(offset / p.pieceSize); storedEnd < end && p.Has(i); i++ {
		storedEnd = min(int64(i+1)*p.pieceSize, end)
	}

	n := 0
	if available := int(storedEnd - offset); available > 0 {
		var err error
		n, err = p.data.ReadAt(b[:available], offset)
		if n < available {
			return n, fmt.Errorf("read blob %.12s: %w", p.digest, err)
		}
	}

	switch {
	case storedEnd < end:
		return n, ErrAbsent
	case n < len(b):
		return n, io.EOF
	}
	return n, nil
}

// close closes the files and keeps them on the disk.
func (p *Partial) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil
	}

	p.closed = true
	p.notify()
	return errors.Join(p.data.Close(), p.state.Close())
}
