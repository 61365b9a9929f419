package resume

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// outline lets Ollama's converters work on a request without its long texts and images, which they would copy many times. Each of these
// is replaced by a mark: a short placeholder that consists of a prefix and a number. When the converted request is written, the texts
// take the places of their marks again.
type outline struct {
	prefix string            // the start of every mark; random, so that no client writes it
	texts  []rawjson.Escaped // the escaped texts, by the number of their mark
}

// The limits of a request that Ollama's converters get. The converters take up to 1.3 KB of memory for each JSON value.
const (
	maxValues  = 50_000  // about 16,000 messages
	maxOutline = 2 << 20 // bytes
)

// A mark is valid base64, so it can stand for an image too.
const (
	prefixLength = 16
	markLength   = 24
	numberLength = markLength - prefixLength
)

var errTooDetailed = errors.New("read request: it has too many parts")

// textKeys are the members whose strings the converters pass on, or join, without reading them.
var textKeys = []string{
	"content", "text", "system", "instructions", "thinking", "encrypted_content", "input", "output",
	"image_url", "url", "data",
}

// longTexts calls yield with each text that gets a mark. It reports whether the rest of the request is within maxValues and maxOutline.
func longTexts(body rawjson.Value, yield func(rawjson.Escaped)) (withinLimits bool) {
	const shortText = 2 * markLength
	outlineSize := len(body)
	var argumentValues, marks int

	values := body.Strings(func(key rawjson.Escaped, value rawjson.Value) {
		text := value.Inside()

		// A tool call's arguments are JSON in a string, which the converters decode too.
		if key.Matches("arguments") {
			argumentValues += innerValues(text)
		}
		if len(text) <= shortText || marks >= maxValues || !slices.ContainsFunc(textKeys, key.Matches) {
			return
		}

		// The converters read the media type of an image's data URL, so only the data after it is replaced.
		if _, data, isImage := bytes.Cut(text[:shortText], []byte(";base64,")); isImage {
			text = text[rawjson.Offset(text, data):]
		}
		if len(text) > markLength {
			outlineSize -= len(text) - markLength
			marks++
			yield(text)
		}
	})

	return values+argumentValues <= maxValues && outlineSize <= maxOutline
}

// innerValues estimates the number of values in a JSON document that is embedded in a JSON string. It counts commas and opening brackets,
// except those in the inner document's own strings, which may hold source code.
func innerValues(text rawjson.Escaped) (values int) {
	var inString, escaped bool
	for i := 0; i < len(text); i++ {
		// First undo the escapes of the outer string. It is valid JSON, so a byte follows each backslash.
		c := rune(text[i])
		if c == '\\' {
			i++
			c = rune(text[i])
			// .NET writes every quote as a Unicode escape.
			if c == 'u' {
				c, _ = rawjson.Hex4(text[i+1:])
				i += 4
			}
		}

		// Now c is a character of the inner document.
		switch {
		case escaped:
			escaped = false
		case c == '"':
			inString = !inString
		case inString:
			escaped = c == '\\'
		case c == ',' || c == '[' || c == '{':
			values++
		}
	}
	return values
}

// newOutline returns a request with marks in the place of its long texts.
func newOutline(body rawjson.Value) (*outline, []byte, error) {
	if !longTexts(body, func(rawjson.Escaped) {}) {
		return nil, nil, errTooDetailed
	}

	o := &outline{prefix: rand.Text()[:prefixLength]}
	var short []byte
	copiedTo := 0
	longTexts(body, func(text rawjson.Escaped) {
		start := rawjson.Offset(body, text)
		short = append(short, body[copiedTo:start]...)
		short = append(short, o.mark(text)...)
		copiedTo = start + len(text)
	})
	return o, append(short, body[copiedTo:]...), nil
}

// mark returns a new mark for an escaped text.
func (o *outline) mark(text rawjson.Escaped) string {
	o.texts = append(o.texts, text)
	return fmt.Sprintf("%s%0*d", o.prefix, numberLength, len(o.texts)-1)
}

// fill returns a body with the texts in the places of their marks. No mark may span two pieces.
func (o *outline) fill(short rawjson.Pieces) (body rawjson.Pieces, err error) {
	for _, piece := range short {
		parts := bytes.Split(piece, []byte(o.prefix))
		body = append(body, parts[0])
		for _, part := range parts[1:] {
			digits := part[:min(len(part), numberLength)]
			number, err := strconv.Atoi(string(digits))
			if err != nil || number < 0 || number >= len(o.texts) {
				return nil, errors.New("write body: the conversion changed a string")
			}
			body = append(body, o.texts[number], part[len(digits):])
		}
	}
	return body, nil
}
