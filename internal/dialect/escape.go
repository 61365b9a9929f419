package dialect

import (
	"bytes"
	"encoding/json"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// unit is one step through the inside of a JSON string: a byte, or an escape.
type unit struct {
	bytes [utf8.UTFMax]byte // in UTF-8; a lone surrogate is written as if it were a character
	n     int               // how many of bytes are set
	size  int               // its length in the string
	high  rune              // set for the escape of a lone high surrogate
	split bool              // it continues a character
}

// nextUnit reads the first unit of an escaped text, which is not empty. Two escapes that are halves of one character are one
// unit.
func nextUnit(s []byte) (u unit) {
	if s[0] != '\\' {
		u.bytes[0], u.n, u.size = s[0], 1, 1
		u.split = s[0]&0xc0 == 0x80
		return u
	}
	if len(s) < 2 {
		u.bytes[0], u.n, u.size = '\\', 1, 1
		return u
	}
	u.size = 2
	r := rune(s[1])
	switch s[1] {
	case 'b':
		r = '\b'
	case 'f':
		r = '\f'
	case 'n':
		r = '\n'
	case 'r':
		r = '\r'
	case 't':
		r = '\t'
	case 'u':
		r, _ = rawjson.Hex4(s[2:])
		u.size = min(6, len(s))
		if utf16.IsSurrogate(r) {
			if low, ok := escapedSurrogate(s[u.size:]); ok && utf16.DecodeRune(r, low) != utf8.RuneError {
				r = utf16.DecodeRune(r, low)
				u.size += 6
			} else if r < lowSurrogates {
				u.high = r
			}
		}
	}
	u.write(r)
	u.split = r >= lowSurrogates && r <= lastSurrogate
	return u
}

const (
	lowSurrogates = 0xdc00
	lastSurrogate = 0xdfff
)

// write sets the bytes of a character, or of a lone surrogate.
func (u *unit) write(r rune) {
	if utf16.IsSurrogate(r) {
		u.bytes = [utf8.UTFMax]byte{0xe0 | byte(r>>12), 0x80 | byte(r>>6)&0x3f, 0x80 | byte(r)&0x3f}
		u.n = 3
		return
	}
	u.n = utf8.EncodeRune(u.bytes[:], r)
}

// escapedSurrogate reads the escape of a surrogate at the beginning of s.
func escapedSurrogate(s []byte) (rune, bool) {
	if len(s) < 6 || s[0] != '\\' || s[1] != 'u' {
		return 0, false
	}
	r, ok := rawjson.Hex4(s[2:])
	return r, ok && utf16.IsSurrogate(r)
}

// half reports whether an escaped text ends in the middle of a character: with a lone high surrogate, with the first bytes of
// a character, or with U+FFFD, which engines write for such bytes.
func half(text []byte) bool {
	n := len(text)
	if n == 0 {
		return false
	}
	if text[n-1] >= utf8.RuneSelf {
		r, _ := utf8.DecodeLastRune(text)
		return r == utf8.RuneError
	}
	if n < 6 || text[n-6] != '\\' || text[n-5] != 'u' || (text[n-4]|0x20 != 'd' && text[n-4]|0x20 != 'f') {
		return false
	}
	for i := n - 7; i >= 0 && text[i] == '\\'; i-- { // \\ud800 is an escaped backslash and a word
		n--
	}
	if (len(text)-n)%2 == 1 {
		return false
	}
	r, _ := rawjson.Hex4(text[len(text)-4:])
	return r == utf8.RuneError || (utf16.IsSurrogate(r) && r < lowSurrogates)
}

// Unescape returns the text that stands as s inside a JSON string.
func Unescape(s []byte) string {
	if bytes.IndexByte(s, '\\') < 0 {
		return string(s)
	}
	return string(unescape(nil, s))
}

// unescape appends the text that stands as s inside a JSON string.
func unescape(b, s []byte) []byte {
	for len(s) > 0 {
		u := nextUnit(s)
		b = append(b, u.bytes[:u.n]...)
		s = s[u.size:]
	}
	return b
}

// appendString appends s as a JSON string.
func appendString(b []byte, s string) []byte {
	data, err := json.Marshal(s)
	if err != nil {
		panic(err) // strings always marshal
	}
	return append(b, data...)
}

// appendRaw appends an escaped text as a JSON string.
func appendRaw(b, inside []byte) []byte {
	return append(append(append(b, '"'), inside...), '"')
}
