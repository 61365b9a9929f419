package bounded

import (
	"encoding/json"
	"io"
)

const (
	// Nesting is the usual limit for the levels of a JSON text.
	Nesting = 100
	// maxElements limits the elements of all arrays in a JSON text together. Size alone is a poor bound on memory, because the three
	// bytes "{}," may decode to hundreds.
	maxElements = 200_000
)

// CheckJSON returns an error if a JSON text has more levels than nesting, or too many elements in its lists. It does not check the syntax.
func CheckJSON(data []byte, nesting int) error {
	open := make([]byte, 0, Nesting) // the brackets that are not closed yet
	elements := 0
	for i := 0; i < len(data); i++ {
		switch data[i] {
		case '"':
			for i++; i < len(data) && data[i] != '"'; i++ {
				if data[i] == '\\' {
					i++
				}
			}
			continue
		case '[', '{':
			if open = append(open, data[i]); len(open) > nesting {
				return TooMany(nesting, "levels of nesting")
			}
		case ']', '}':
			open = open[:max(0, len(open)-1)]
			continue
		case ',':
		default:
			continue
		}
		if len(open) > 0 && open[len(open)-1] == '[' { // an element begins
			if elements++; elements > maxElements {
				return TooMany(maxElements, "elements in its lists")
			}
		}
	}
	return nil
}

// Unmarshal is json.Unmarshal for a text that passes CheckJSON with the usual Nesting.
func Unmarshal(data []byte, value any) error {
	if err := CheckJSON(data, Nesting); err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}

// Decode reads a JSON text of at most limit bytes to its end, and passes it to Unmarshal.
func Decode(r io.Reader, limit int64, value any) error {
	data, err := ReadAll(r, limit)
	if err != nil {
		return err
	}
	return Unmarshal(data, value)
}
