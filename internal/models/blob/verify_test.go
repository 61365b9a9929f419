package blob

import (
	"errors"
	"io/fs"
	"testing"
	"testing/synctest"
)

// counted is a file that counts the bytes that are read.
type counted struct {
	file
	read int
}

func (c *counted) ReadAt(b []byte, offset int64) (int, error) {
	c.read += len(b)
	return c.file.ReadAt(b, offset)
}

func TestABlobIsHashedWhileItArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		defer s.Close()
		p, data := partial(t, s)
		disk := &counted{file: p.data}
		p.data = disk
		verified := make(chan error)
		go func() { verified <- p.VerifyAsItArrives(t.Context()) }()
		fill(t, p, data, 1, 0, 2, 4)
		synctest.Wait()
		if disk.read != 3*piece {
			t.Errorf("%d bytes are hashed", disk.read)
		}
		fill(t, p, data, 10, 9, 8, 7, 6, 5, 3)
		if err := <-verified; err != nil || !p.Verified() || disk.read != len(data) {
			t.Errorf("%d bytes were hashed: %v", disk.read, err)
		}
	})
}

func TestTheWaitForPiecesEndsWhenTheBlobIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		defer s.Close()
		p, _ := partial(t, s)
		verified := make(chan error)
		go func() { verified <- p.VerifyAsItArrives(t.Context()) }()
		synctest.Wait()
		if err := s.Remove(p.digest); err != nil {
			t.Fatal(err)
		}
		if err := <-verified; !errors.Is(err, fs.ErrClosed) {
			t.Error(err)
		}
	})
}
