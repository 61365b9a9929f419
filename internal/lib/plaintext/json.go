package plaintext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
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
	previous := "" // before a member's value, this is the member's name
	for {
		start := bytes.IndexByte(data, '"')
		if start < 0 {
			return append(out, data...)
		}
		end := start + 1
		for ; data[end] != '"'; end++ {
			if data[end] == '\\' {
				end++
			}
		}
		between, quoted := data[:start], data[start:end+1]
		limit := MaxLine
		if string(bytes.TrimSpace(between)) == ":" && slices.Contains(long, previous) {
			limit = maxLong
		}
		_ = json.Unmarshal(quoted, &previous) // the text is valid
		if shown := line(previous, limit); shown != previous || !utf8.Valid(quoted) {
			quoted, _ = json.Marshal(shown) // a string always marshals
		}
		out = append(append(out, between...), quoted...)
		data = data[end+1:]
	}
}

// EscapeJSON writes the hidden characters of a JSON text as \uXXXX. A program reads the same values as before. Valid JSON has the
// characters below U+0020 only as white space or as escapes.
func EscapeJSON(data []byte) []byte {
	if !slices.ContainsFunc(data, func(b byte) bool { return b > '~' }) {
		return data
	}
	out := make([]byte, 0, len(data))
	for _, r := range string(data) { // an invalid byte becomes U+FFFD, as in Go's JSON decoder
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
