package logfile

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// MaxRead is how many bytes of the log and of a crash are read, however large their files are.
const MaxRead = 256 << 10

// Recent returns the end of the log in a data directory, as lines of JSON. It is empty if there is no readable log.
func Recent(dataDir string) string {
	newer := tail(filepath.Join(dataDir, Folder, currentLog), MaxRead)
	if sizeOf(filepath.Join(dataDir, Folder, currentLog)) >= MaxRead {
		return string(newer)
	}
	older := tail(filepath.Join(dataDir, Folder, previousLog), MaxRead-int64(len(newer)))
	return string(older) + string(newer)
}

// Whole is like Recent, but returns all of the log that is kept.
func Whole(dataDir string) string {
	// A file is rotated only after a record has taken it past maxLog, so it can be somewhat larger.
	const maxFile = maxLog + MaxRead
	newer := tail(filepath.Join(dataDir, Folder, currentLog), maxFile)
	older := tail(filepath.Join(dataDir, Folder, previousLog), maxFile)

	// If the log was rotated between the two reads, both have read the same file.
	if bytes.HasPrefix(older, newer) {
		return string(older)
	}
	return string(older) + string(newer)
}

// LastCrash returns the time and the stack traces of the last crash in a data directory, or "" if there was none.
func LastCrash(dataDir string) string {
	for _, name := range []string{currentCrash, previousCrash} {
		path := filepath.Join(dataDir, Folder, name)
		// The beginning matters most, because the goroutine that crashed comes first.
		text := readAt(path, 0, MaxRead)
		if info, err := os.Stat(path); err == nil && len(text) > 0 {
			return "Crashed at " + info.ModTime().UTC().Format(time.RFC3339) + "\n" + redactTraceback(string(text))
		}
	}
	return ""
}

// tail returns the lines that begin in the last n bytes of a file.
func tail(path string, n int64) []byte {
	offset := max(0, sizeOf(path)-n)
	text := readAt(path, offset, n)
	if offset > 0 {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return text
}

// readAt returns up to n bytes of a regular file, starting at offset. After an error it returns what it has read so far.
func readAt(path string, offset, n int64) []byte {
	if sizeOf(path) == 0 {
		return nil
	}
	f, err := sharedfile.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()

	text, _ := io.ReadAll(io.NewSectionReader(f, offset, n))
	return text
}
