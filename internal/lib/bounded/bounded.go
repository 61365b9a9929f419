// Package bounded reads input up to a limit. Past the limit it returns an error that names the limit, and never a shortened input that
// could pass for a whole one. docs/reference/limits.md lists the limits that users may meet.
package bounded

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// ErrLimit is wrapped by every error about an input that exceeds its limit. The messages of these errors call the input "it".
var ErrLimit = errors.New("the limit")

// TooLarge returns the error for an input of more than limit bytes.
func TooLarge(limit int64) error {
	count, unit := limit, "bytes"
	for _, larger := range []string{"KiB", "MiB"} {
		if count == 0 || count%1024 != 0 {
			break
		}
		count, unit = count/1024, larger
	}
	return fmt.Errorf("it is larger than %w of %d %s", ErrLimit, count, unit)
}

// TooMany returns the error for an input with more than limit things, such as "tensors".
func TooMany(limit int, things string) error {
	return fmt.Errorf("it has more than %w of %d %s", ErrLimit, limit, things)
}

// Reader returns a reader of the first limit bytes of r. If r has more, the next Read fails.
func Reader(r io.Reader, limit int64) io.Reader { return &reader{r: r, limit: limit, left: limit} }

type reader struct {
	r           io.Reader
	limit, left int64 // left is -1 past the limit
}

func (r *reader) Read(p []byte) (int, error) {
	if r.left < 0 {
		return 0, TooLarge(r.limit)
	}
	n, err := r.r.Read(p[:min(int64(len(p)), r.left+1)])
	if r.left -= int64(n); r.left < 0 {
		return n - 1, TooLarge(r.limit)
	}
	return n, err
}

// ReadAll reads r to its end, unless it has more than limit bytes.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(Reader(r, limit))
	if err != nil {
		return nil, err
	}
	return data, nil
}

// ReadFile is os.ReadFile for a file of at most limit bytes.
func ReadFile(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var data []byte
	if info, statErr := file.Stat(); statErr == nil && info.Size() > limit {
		err = TooLarge(limit)
	} else {
		data, err = ReadAll(file, limit) // a pipe or a device has no size
	}
	if errors.Is(err, ErrLimit) {
		err = &os.PathError{Op: "read", Path: path, Err: err}
	}
	return data, err
}
