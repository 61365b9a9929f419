package plaintext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// maxLong is the length limit, in bytes, of the members that JSON's caller names as long.
const maxLong = 16 * MaxLine

// JSON applies Line to every string of a JSON text, including the names of members. The members named in long may have 16 times
// MaxLine bytes. Data that is not valid JSON is returned unchanged.
func JSON(data []byte, long ...string) []byte {
	if !json.Valid(data) {
		return data
	}

	out := make([]byte, 0, min(len(data), 1<<20))
	lastString := ""
	for {
		start := bytes.IndexByte(data, '"')
		if start < 0 {
			return append(out, data...)
		}
		end := bounded.ClosingQuote(data, start)
		between := data[:start]
		quoted := data[start : end+1]

		// A string after a colon is a member's value, and the string before it was the member's name.
		limit := MaxLine
		if string(bytes.TrimSpace(between)) == ":" && slices.Contains(long, lastString) {
			limit = maxLong
		}

		// Neither call can fail: the text is valid, and a string always marshals.
		_ = json.Unmarshal(quoted, &lastString)
		if shown := lineUpTo(lastString, limit); shown != lastString || !utf8.Valid(quoted) {
			quoted, _ = json.Marshal(shown)
		}

		out = append(out, between...)
		out = append(out, quoted...)
		data = data[end+1:]
	}
}

// EscapeJSON writes the control characters and invisible characters of a JSON text as \uXXXX. A program reads the same values as before.
// The characters below U+0020 are left alone, because valid JSON has them only as white space or as escapes.
func EscapeJSON(data []byte) []byte {
	if !slices.ContainsFunc(data, func(b byte) bool { return b > '~' }) {
		return data
	}

	// The loop turns an invalid byte into U+FFFD, as Go's JSON decoder does.
	out := make([]byte, 0, len(data))
	for _, r := range string(data) {
		if r <= '~' || !hidden(r) {
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	return out
}
