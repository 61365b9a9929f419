package dialect

import (
	"bytes"
	"slices"
)

// callMarks each occur only in a response with a tool call: on Ollama's and OpenAI's chat routes, on /v1/messages and on /v1/responses.
// No text can contain one, because its quotes would be escaped.
var callMarks = [][]byte{[]byte(`"tool_calls":[`), []byte(`"type":"tool_use"`), []byte(`"call_id":`)}

// CallFinder finds out whether a response of Ollama has a tool call. Write the response's body to it, in any API format.
type CallFinder struct {
	Found bool
	seam  []byte // the end of the pieces so far, because a mark may lie in two of them
}

// Write takes the next piece of the body. It never fails.
func (f *CallFinder) Write(piece []byte) (int, error) {
	f.seam = append(f.seam, piece[:min(len(piece), seamLength)]...)
	isMark := func(mark []byte) bool { return bytes.Contains(f.seam, mark) || bytes.Contains(piece, mark) }
	f.Found = f.Found || slices.ContainsFunc(callMarks, isMark)

	if len(piece) > seamLength {
		f.seam = append(f.seam[:0], piece[len(piece)-seamLength:]...)
	}
	f.seam = append(f.seam[:0], f.seam[max(len(f.seam)-seamLength, 0):]...)
	return len(piece), nil
}
