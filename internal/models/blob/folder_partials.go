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

// RemoveIdlePartials deletes the files that an Ollama's unfinished pulls have left of the given blobs. The files of a blob stay if they are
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
			errs = append(errs, sharedfile.Remove(file.path))
		}
	}
	return errors.Join(errs...)
}

type partialFile struct {
	path     string
	modified int64 // nanoseconds since 1970
}

// partials returns the files sha256-DIGEST-partial and sha256-DIGEST-partial-N, by digest. A folder that cannot be read has none.
func (f Folder) partials(digests []string) map[string][]partialFile {
	dir := filepath.Join(string(f), "blobs")
	entries, _ := sharedfile.ReadDir(dir)

	found := map[string][]partialFile{}
	for _, entry := range entries {
		digest, _, isPartial := strings.Cut(strings.TrimPrefix(entry.Name(), "sha256-"), "-partial")
		if !isPartial || !slices.Contains(digests, digest) {
			continue
		}

		path := filepath.Join(dir, entry.Name())
		if info, err := os.Stat(path); err == nil {
			found[digest] = append(found[digest], partialFile{path, info.ModTime().UnixNano()})
		}
	}
	return found
}
