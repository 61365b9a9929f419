// Package blob stores model files while they are being downloaded.
//
// A Spool is a folder of such blobs. A Partial is one blob: a sparse file whose pieces arrive in any order, from several writers. Pieces
// can be read at once, but only the digest of the whole blob shows whether they are correct: see Partial.Verify. A Folder is
// Ollama's own models folder, read only. A blob is named by the 64 digits of its SHA-256.
//
// Invariants:
//   - Pieces survive when the process is killed. A power failure loses at most 256 MiB.
//   - A full disk gives ErrFull, and the pieces that were stored stay.
//   - Nothing is written into Ollama's folder.
package blob

import (
	"errors"
	"math/bits"
)

// PieceSize is the size of a piece in bytes. The last piece may be smaller.
const PieceSize = 4 << 20

var (
	// ErrWrong says that a blob does not match its digest.
	ErrWrong = errors.New("data does not match the digest")

	// ErrAbsent says that the requested bytes have not arrived yet.
	ErrAbsent = errors.New("not downloaded yet")

	// ErrWrite says that this machine cannot write to its disk.
	ErrWrite = errors.New("cannot write")

	// ErrFull says that the disk is full.
	ErrFull = errors.New("the disk is full: free up some space and try again; the download will resume where it stopped")
)

// Map has a bit for each piece of a blob: 1 if the piece is stored. The first piece is the lowest bit of the first byte.
type Map []byte

// NewMap returns a Map without any piece.
func NewMap(pieces int) Map { return make(Map, (pieces+7)/8) }

// Has reports whether piece i is stored.
func (m Map) Has(i int) bool { return i/8 < len(m) && m[i/8]&(1<<(i%8)) != 0 }

// Set marks piece i as stored.
func (m Map) Set(i int) { m[i/8] |= 1 << (i % 8) }

// Count returns the number of stored pieces.
func (m Map) Count() (n int) {
	for _, b := range m {
		n += bits.OnesCount8(b)
	}
	return n
}
