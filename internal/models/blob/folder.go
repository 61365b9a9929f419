package blob

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Source reads a whole blob. ReadAt may be called from many goroutines.
type Source interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// Folder is the path of an Ollama's models folder. Its blobs are the files blobs/sha256-….
type Folder string

// Open opens a blob without verifying it. The error is fs.ErrNotExist if the folder does not have it.
func (f Folder) Open(digest string) (Source, error) {
	if !cluster.IsDigest(digest) {
		return nil, fs.ErrNotExist
	}
	return OpenFile(filepath.Join(string(f), "blobs", "sha256-"+digest))
}

// OpenFile opens a blob by its path.
func OpenFile(path string) (Source, error) {
	file, err := sharedfile.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open blob: %w", err)
	}

	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("open blob %s: %w", path, fs.ErrInvalid)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return openFile{file, info.Size()}, nil
}

// OnDisk returns the disk space that a blob takes in the folder, in bytes, even while the engine still downloads the blob.
func (f Folder) OnDisk(digest string) int64 {
	file := filepath.Join(string(f), "blobs", "sha256-"+digest)
	if info, err := os.Stat(file); err == nil {
		return info.Size()
	}
	if info, err := os.Stat(file + "-partial"); err == nil {
		return allocated(file+"-partial", info)
	}
	return 0
}

// openFile is a Source that reads a file.
type openFile struct {
	*os.File
	size int64
}

func (f openFile) Size() int64 { return f.size }
