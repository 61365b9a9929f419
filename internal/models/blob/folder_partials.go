package blob

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// idleAfter is how long partial files must stay unchanged before they count as left behind.
const idleAfter = 2 * time.Second

// RemoveIdlePartials deletes the files that a failed pull has left of the given blobs. The files of a blob stay if they are
// still changing, because somebody is pulling it directly from that Ollama.
func (f Folder) RemoveIdlePartials(ctx context.Context, digests []string) error {
	before := f.partials(digests)
	if len(before) == 0 {
		return nil
	}
	if !periodic.Sleep(ctx, idleAfter) {
		return context.Cause(ctx)
	}

	var errs []error
	for digest, files := range f.partials(digests) {
		if !slices.Equal(files, before[digest]) {
			continue
		}
		for _, file := range files {
			errs = append(errs, sharedfile.Remove(file.Path))
		}
	}
	return errors.Join(errs...)
}

// File is a file in the folder of blobs.
type File struct {
	Path      string
	Digest    string // of its blob; the whole name if it is another kind of file
	IsPartial bool   // it is sha256-DIGEST-partial or sha256-DIGEST-partial-N, of an unfinished download
	Modified  time.Time
}

// Files lists the folder of blobs. A folder that cannot be read has none.
func (f Folder) Files() (files []File) {
	dir := filepath.Join(string(f), "blobs")
	entries, _ := sharedfile.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		digest, _, isPartial := strings.Cut(strings.TrimPrefix(entry.Name(), "sha256-"), "-partial")
		if info, err := os.Stat(path); err == nil {
			files = append(files, File{Path: path, Digest: digest, IsPartial: isPartial, Modified: info.ModTime()})
		}
	}
	return files
}

// partials returns the partial files of the given blobs, by digest.
func (f Folder) partials(digests []string) map[string][]File {
	found := map[string][]File{}
	for _, file := range f.Files() {
		if file.IsPartial && slices.Contains(digests, file.Digest) {
			found[file.Digest] = append(found[file.Digest], file)
		}
	}
	return found
}
