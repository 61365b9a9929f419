package gateway

import (
	"cmp"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"runtime"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// maxTempFiles bounds all temporary files of a gateway together, in bytes.
const maxTempFiles = 8 << 30

// tempFile holds what does not fit into memory. The file is created when it is first needed, and is
// gone after close or when the process dies.
type tempFile struct {
	g    *Gateway
	file *os.File
	size int64
}

var errTempFilesFull = errors.New("the temporary files would exceed their limit")

// limit returns the bytes that all such files may have. Half of the free space is left, because the cluster's State needs this disk too.
func (f *tempFile) limit() int64 {
	if self := f.g.deps.View().SelfNode(); self != nil && self.DiskFree > 0 {
		return min(maxTempFiles, self.DiskFree/2)
	}
	return maxTempFiles
}

// prepare creates the file if necessary, and returns an error if it could not take so many more bytes now.
func (f *tempFile) prepare(more int64) (err error) {
	if f.g.tempFileBytes.Load()+more > f.limit() {
		return errTempFilesFull
	}
	if f.file == nil {
		f.file, err = createTempFile(cmp.Or(f.g.deps.Scratch, os.TempDir()))
	}
	return err
}

// Write appends to the file, within the limit for all such files.
func (f *tempFile) Write(p []byte) (int, error) {
	if err := f.prepare(int64(len(p))); err != nil {
		return 0, err
	}
	f.g.tempFileBytes.Add(int64(len(p)))
	f.size += int64(len(p))
	return f.file.Write(p)
}

// ReadAt reads what has been written.
func (f *tempFile) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

func (f *tempFile) close() {
	f.g.tempFileBytes.Add(-f.size)
	if f.file != nil {
		_ = f.file.Close()
	}
}

func createTempFile(folder string) (*os.File, error) {
	const (
		flags         = os.O_RDWR | os.O_CREATE | os.O_EXCL
		deleteOnClose = 0x04000000 // FILE_FLAG_DELETE_ON_CLOSE of Windows
	)
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}

	path := filepath.Join(folder, "ollamamax-"+rand.Text())
	if runtime.GOOS == "windows" {
		return os.OpenFile(path, flags|deleteOnClose, 0o600)
	}

	file, err := os.OpenFile(path, flags, 0o600)
	if err == nil {
		// If this fails, the file merely stays in a scratch folder that anybody may empty.
		_ = sharedfile.Remove(path)
	}
	return file, err
}
