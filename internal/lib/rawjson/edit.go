package rawjson

import (
	"bytes"
	"io"
	"net"
	"slices"
)

// Pieces is a text made of parts of other texts, which must not change while it is used.
type Pieces [][]byte

// Literal returns a short text as Pieces.
func Literal(text string) Pieces { return Pieces{[]byte(text)} }

// Len returns the length of the text in bytes.
func (p Pieces) Len() (n int) {
	for _, piece := range p {
		n += len(piece)
	}
	return n
}

// Bytes returns a copy of the text in one piece.
func (p Pieces) Bytes() []byte { return bytes.Join(p, nil) }

// Reader returns a new reader of the text.
func (p Pieces) Reader() io.Reader {
	if len(p) == 1 {
		// net/http sends a body of this type in one write with its header.
		return bytes.NewReader(p[0])
	}
	unread := net.Buffers(slices.Clone(p))
	return &unread
}

// Field is a member to set in an object. Its name must not need escapes.
type Field struct {
	Name  string
	Value Pieces
}

// With returns text, which must begin with a valid object, with the fields set and every other byte unchanged. A field replaces the
// last member with its name, or else is appended.
//
// A field is also appended if a later member spells its name in another case. Ollama's decoder ignores case and others do not, but all
// take the last of equal names, so all of them then read the new value.
func With(text []byte, fields ...Field) (out Pieces) {
	at := 0
	for _, e := range edits(text, fields) {
		out = append(out, text[at:e.from])
		out = append(out, e.text...)
		at = e.to
	}
	return append(out, text[at:])
}

// Set is like With, but edits the text in place if its capacity allows. Only the result is valid afterwards.
func Set(text []byte, fields ...Field) []byte {
	for _, e := range slices.Backward(edits(text, fields)) {
		text = slices.Replace(text, e.from, e.to, e.text.Bytes()...)
	}
	return text
}

// edit replaces the bytes [from:to] of a text.
type edit struct {
	from, to int
	text     Pieces
}

// edits returns the changes for With, in the order of the text.
func edits(text []byte, fields []Field) []edit {
	all := make([]edit, len(fields))
	foldedNames := make([]string, len(fields))
	for i, f := range fields {
		foldedNames[i] = Escaped(f.Name).Name()
	}

	// Find the member that each field replaces. A later member whose name differs only in case cancels the replacement.
	comma := ""
	start := SkipSpace(text, 0)
	end := start + len("{")
	for key, value := range Value(text[start:]).Members {
		comma = ","
		from := Offset(text, value)
		end = from + len(value)
		for i, f := range fields {
			if key.Is(f.Name) {
				all[i] = edit{from: from, to: end, text: f.Value}
			} else if key.Matches(foldedNames[i]) {
				all[i] = edit{}
			}
		}
	}

	// The other fields are appended, after a comma unless the object is still empty.
	closingBrace := SkipSpace(text, end)
	for i, f := range fields {
		replacesMember := all[i].to != 0
		if !replacesMember {
			member := append(Literal(comma+`"`+f.Name+`":`), f.Value...)
			all[i] = edit{from: closingBrace, to: closingBrace, text: member}
			comma = ","
		}
	}

	slices.SortStableFunc(all, func(a, b edit) int { return a.from - b.from })
	return all
}

// Blank overwrites the members of an object for which drop returns true with spaces. The other members stay where they are.
func Blank(object Value, drop func(key Escaped) bool) {
	blank := func(from, to int) {
		for i := from; i < to; i++ {
			object[i] = ' '
		}
	}

	// Each member starts where the previous one ends, so it includes the comma before it.
	end := len("{")
	var anyKept, anyDropped bool
	for key, value := range object.Members {
		start := end
		end = Offset(object, value) + len(value)
		if drop(key) {
			blank(start, end)
			anyDropped = true
			continue
		}

		// A member that has become the first one must lose its comma.
		if anyDropped && !anyKept {
			openingQuote := Offset(object, key) - 1
			blank(start, openingQuote)
		}
		anyKept = true
	}
}

// Offset returns where a key or value that this package has yielded begins in its text.
// Both are slices of the same array, so their capacities differ by that offset.
func Offset(text, part []byte) int { return cap(text) - cap(part) }
