// Package input turns files and arguments, as users save and type them, into their clean form.
//
// It knows encodings, pasted quotes, lists and paths. It does not know what a text means, and it never guesses between two meanings.
//
// Start reading at NewReader.
package input

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// NewReader returns a reader of r's text as UTF-8 without a byte order mark. UTF-16 needs its mark. All other bytes pass unchanged.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Text returns the content of a text file as UTF-8 without byte order marks, and with "\n" at the end of each line. UTF-16 needs
// its mark.
func Text(data []byte) []byte {
	// Bytes that cannot be decoded stay as they are, for the caller to refuse.
	if text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data); err == nil {
		data = text
	}

	// A concatenation of files has several byte order marks.
	data = bytes.ReplaceAll(data, []byte("\ufeff"), nil)
	data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
}

// ReadFile returns the Text of a file. It refuses a file of more than limit bytes, and one that fails CheckEncoding.
func ReadFile(path string, limit int64) ([]byte, error) {
	data, err := bounded.ReadFile(Path(path), limit)
	if err != nil {
		return nil, err
	}

	text := Text(data)
	if err := CheckEncoding(string(text)); err != nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, nil
}

// ErrEncoding is the error of CheckEncoding.
var ErrEncoding = errors.New("it is not text, or is UTF-16 without a byte order mark: save it as UTF-8")

// CheckEncoding refuses a result of Text that has a zero in its first two bytes, as an ASCII character has in UTF-16. Other binary files
// are left to the caller, which knows the formats that users confuse.
func CheckEncoding(text string) error {
	if strings.Contains(text[:min(len(text), 2)], "\x00") {
		return ErrEncoding
	}
	return nil
}
