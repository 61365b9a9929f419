// Package rawjson reads and edits JSON in place, without decoding or copying it. So the cost of a request's body does not depend on
// its shape, whereas encoding/json takes hundreds of bytes for each "{}" that it decodes into a message.
//
// The package accepts the same texts as encoding/json, up to MaxDepth, and matches keys in the same way. Ollama reads requests with
// encoding/json, and the gateway must not read them differently.
//
// Start reading at First, then Value.Members.
package rawjson

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
	"unsafe"

	"github.com/tidwall/gjson"
)

// MaxDepth is how many objects and arrays may lie inside each other.
const MaxDepth = 1000

// The errors of First.
var (
	ErrInvalid = errors.New("invalid JSON")
	ErrTooDeep = errors.New("JSON is nested too deeply")
)

// Value is a valid JSON value without white space around it. It is a part of a longer text. A missing value is nil.
type Value []byte

// First returns the value that a text begins with, and the text behind it.
func First(text []byte) (v Value, rest []byte, err error) {
	start := SkipSpace(text, 0)
	v, depth := valueAt(text, start)
	if depth > MaxDepth {
		return nil, nil, ErrTooDeep
	}
	if !gjson.ValidBytes(v) {
		return nil, nil, ErrInvalid
	}
	return v, text[start+len(v):], nil
}

// IsObject reports whether the value is an object.
func (v Value) IsObject() bool { return len(v) > 0 && v[0] == '{' }

// IsArray reports whether the value is an array.
func (v Value) IsArray() bool { return len(v) > 0 && v[0] == '[' }

// IsString reports whether the value is a string.
func (v Value) IsString() bool { return len(v) > 0 && v[0] == '"' }

// IsNull reports whether the value is null or missing.
func (v Value) IsNull() bool { return len(v) == 0 || v[0] == 'n' }

// IsTrue reports whether the value is true.
func (v Value) IsTrue() bool { return len(v) > 0 && v[0] == 't' }

// IsFalse reports whether the value is false.
func (v Value) IsFalse() bool { return len(v) > 0 && v[0] == 'f' }

// IsEmpty reports whether the value is missing, null, false, "", [] or {}.
func (v Value) IsEmpty() bool {
	if v.IsObject() || v.IsArray() {
		return SkipSpace(v, 1) == len(v)-1
	}
	return v.IsNull() || v.IsFalse() || string(v) == `""`
}

// HasElements reports whether the value is an array that is not empty.
func (v Value) HasElements() bool { return v.IsArray() && !v.IsEmpty() }

// Number returns the value of a number. It returns false for other values, and for a number that is too large.
func (v Value) Number() (float64, bool) {
	isNumber := len(v) > 0 && (v[0] == '-' || isDigit(v[0]))
	if !isNumber {
		return 0, false
	}

	// The bytes need no copy, because ParseFloat keeps no reference to its argument.
	n, err := strconv.ParseFloat(unsafe.String(&v[0], len(v)), 64)
	return n, err == nil
}

// Whole returns the value of a number that has only digits and fits an int, and 0 for any other value.
func (v Value) Whole() int {
	n := 0
	for _, c := range v {
		mayOverflow := n > (1<<62)/10
		if !isDigit(c) || mayOverflow {
			return 0
		}
		n = n*10 + int(c-'0')
	}
	return n
}

// Inside returns the text between a string's quotes, with its escapes. It returns nil for other values.
func (v Value) Inside() Escaped {
	if !v.IsString() {
		return nil
	}
	return Escaped(v[1 : len(v)-1])
}

// Members yields the keys and values of an object, and nothing for other values. It does not check them again. If the text is broken
// after all, it stops where a separator is missing or a value has no end.
func (v Value) Members(yield func(Escaped, Value) bool) {
	if !v.IsObject() {
		return
	}

	for i := SkipSpace(v, 1); ; {
		key, _ := valueAt(v, i)
		i = after(v, i+len(key), ':')
		value, _ := valueAt(v, i)
		if !key.IsString() || value == nil || !yield(key.Inside(), value) {
			return
		}
		i = after(v, i+len(value), ',')
	}
}

// Elements is like Members for the elements of an array.
func (v Value) Elements(yield func(Value) bool) {
	if !v.IsArray() {
		return
	}

	for i := SkipSpace(v, 1); ; {
		element, _ := valueAt(v, i)
		if element == nil || !yield(element) {
			return
		}
		i = after(v, i+len(element), ',')
	}
}

// Get returns the last member of an object whose key matches a name, nil if there is none.
func (v Value) Get(name string) (last Value) {
	for key, value := range v.Members {
		if key.Matches(name) {
			last = value
		}
	}
	return last
}

// Strings yields each string of the value, at any depth, with the last key before it. In the same pass it estimates the number of nested
// values of all types, by counting opening brackets and commas, and returns that number.
func (v Value) Strings(yield func(key Escaped, text Value)) (values int) {
	var key Escaped
	for i := 0; i < len(v); i++ {
		switch v[i] {
		case '{', '[', ',':
			values++
		case '"':
			end := stringEnd(v, i)
			next := SkipSpace(v, end)
			isKey := next < len(v) && v[next] == ':'
			if isKey {
				key = v[i:end].Inside()
			} else {
				yield(key, v[i:end])
			}
			i = end - 1
		}
	}
	return values
}

// Escaped is the text between the quotes of a valid JSON string.
type Escaped []byte

// String returns a copy of the text without escapes.
func (e Escaped) String() string {
	if bytes.IndexByte(e, '\\') < 0 && utf8.Valid(e) {
		return string(e)
	}

	var text strings.Builder
	text.Grow(len(e))
	for len(e) > 0 {
		r, size := e.next()
		text.WriteRune(r)
		e = e[size:]
	}
	return text.String()
}

// Is reports whether the text equals plain once its escapes are decoded.
func (e Escaped) Is(plain string) bool {
	rest, found := e.CutPrefix(plain)
	return found && len(rest) == 0
}

// CutPrefix returns the text without a plain text at its beginning, as strings.CutPrefix does.
func (e Escaped) CutPrefix(plain string) (rest Escaped, found bool) {
	rest = e
	for _, want := range plain {
		if len(rest) == 0 {
			return e, false
		}
		r, size := rest.next()
		if r != want {
			return e, false
		}
		rest = rest[size:]
	}
	return rest, true
}

// Matches reports whether encoding/json would match this key to the field with the given name, which must be ASCII and in lower case.
func (e Escaped) Matches(name string) bool {
	for i := range len(name) {
		if len(e) == 0 {
			return false
		}
		r, size := e.next()
		if fold(r) != rune(name[i]) {
			return false
		}
		e = e[size:]
	}
	return len(e) == 0
}

// Name returns the key without escapes and in lower case, as Matches compares it.
func (e Escaped) Name() string { return strings.Map(fold, e.String()) }

// fold returns the lower-case ASCII letter that equals r under Unicode case folding, or r if there is none.
func fold(r rune) rune {
	const (
		longS      = '\u017f'
		kelvinSign = '\u212a'
	)

	switch {
	case r >= 'A' && r <= 'Z':
		return r + 'a' - 'A'
	case r == longS:
		return 's'
	case r == kelvinSign:
		return 'k'
	}
	return r
}

// next decodes the first character of a text that is not empty, and returns it with the number of bytes that it takes up.
// Invalid characters become U+FFFD.
func (e Escaped) next() (r rune, size int) {
	if e[0] != '\\' || len(e) == 1 {
		return utf8.DecodeRune(e)
	}

	// A two-byte escape stands for a control character, as in \n, or for its second byte, as in \".
	if at := strings.IndexByte("bfnrt", e[1]); at >= 0 {
		return rune("\b\f\n\r\t"[at]), 2
	}
	r, isCode := Hex4(e[2:])
	if e[1] != 'u' || !isCode {
		return rune(e[1]), 2
	}

	const codeSize = len(`\u0000`)
	if !utf16.IsSurrogate(r) {
		return r, codeSize
	}

	// A surrogate is only half of a character. The other half must follow in a second escape.
	if digits, found := bytes.CutPrefix(e[codeSize:], []byte(`\u`)); found {
		low, _ := Hex4(digits)
		if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
			return pair, 2 * codeSize
		}
	}
	return utf8.RuneError, codeSize
}

// Hex4 reads the four digits of an escape such as \u00e9.
func Hex4(s []byte) (r rune, ok bool) {
	var code [2]byte
	if n, _ := hex.Decode(code[:], s[:min(len(s), 4)]); n < len(code) {
		return 0, false
	}
	return rune(code[0])<<8 | rune(code[1]), true
}

// Quote returns a text as a JSON string. It leaves out the escapes for HTML, which would only lengthen prompts.
func Quote(text string) Value {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	// Encoding a string cannot fail.
	_ = e.Encode(text)
	return bytes.TrimSpace(out.Bytes())
}
