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
		return bytes.NewReader(p[0]) // net/http sends such a body in one write with its header
	}
	unread := net.Buffers(slices.Clone(p))
	return &unread
}

// Field is a member to set in an object. Its name needs no escapes.
type Field struct {
	Name  string
	Value Pieces
}

// With returns text, which must begin with a valid object, with the fields set and every other byte unchanged. A field replaces the
// last member with its name, or else is appended. It is also appended if a later member has the name in another case: Ollama's decoder
// ignores case, others do not, and all take the last of equal names.
func With(text []byte, fields ...Field) (out Pieces) {
	at := 0
	for _, e := range edits(text, fields) {
		out = append(append(out, text[at:e.from]), e.text...)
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

// edit replaces a part of a text.
type edit struct {
	from, to int
	text     Pieces
}

// edits returns the changes for With, in the order of the text.
func edits(text []byte, fields []Field) []edit {
	all := make([]edit, len(fields))
	names := make([]string, len(fields))
	for i, f := range fields {
		names[i] = Escaped(f.Name).Name()
	}
	comma := ""
	end := Walk(text, Space(text, 0), MaxDepth, func(key, value []byte) bool {
		comma = ","
		for i, f := range fields {
			if Escaped(key).Is(f.Name) {
				from := Offset(text, value)
				all[i] = edit{from, from + len(value), f.Value}
			} else if Escaped(key).Matches(names[i]) {
				all[i] = edit{}
			}
		}
		return true
	})
	for i, f := range fields {
		if all[i].to == 0 {
			all[i] = edit{end - 1, end - 1, append(Literal(comma+`"`+f.Name+`":`), f.Value...)}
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
	end, kept, dropped := 1, false, false // end is behind the last member
	for key, value := range object.Members {
		before := end
		end = Offset(object, value) + len(value)
		if drop(key) {
			blank(before, end) // with the comma before it
			dropped = true
			continue
		}
		if dropped && !kept {
			blank(before, Offset(object, key)-1) // the first member has no comma before it
		}
		kept = true
	}
}

// Offset returns where a key or value that this package has yielded begins in its text.
func Offset(text, part []byte) int { return cap(text) - cap(part) }
