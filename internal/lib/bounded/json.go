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
	unclosed := make([]byte, 0, Nesting)
	elements := 0
	for i := 0; i < len(data); i++ {
		beginsElement := false
		switch data[i] {
		case '"':
			i = ClosingQuote(data, i)
		case '[', '{':
			unclosed = append(unclosed, data[i])
			if len(unclosed) > nesting {
				return TooMany(nesting, "levels of nesting")
			}
			beginsElement = data[i] == '['
		case ']', '}':
			unclosed = unclosed[:max(0, len(unclosed)-1)]
		case ',':
			beginsElement = len(unclosed) > 0 && unclosed[len(unclosed)-1] == '['
		}

		if beginsElement {
			elements++
			if elements > maxElements {
				return TooMany(maxElements, "elements in its lists")
			}
		}
	}
	return nil
}

// ClosingQuote returns the index of the quote that ends the string which opens at start. If there is none, the result is beyond the data.
func ClosingQuote(data []byte, start int) int {
	i := start + 1
	for i < len(data) && data[i] != '"' {
		if data[i] == '\\' {
			i++
		}
		i++
	}
	return i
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
