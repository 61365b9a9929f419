package resume

import "testing"

func TestADocumentClosesAtTheSamePlaceHoweverItIsSplit(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		document, after string
		closes          bool
	}{
		{` {"a":[1,{"b":2}]}`, "\n\nNote: {}", true},
		{`{"a":"}\"]\\"}`, `"}`, true},
		{`["é"]`, "", true},
		{`"a}"`, " b", true},
		{`{"a":{}`, "", false},
		{`12`, "", false},
	} {
		text := tc.document + tc.after
		for at := range len(text) {
			var d Document
			length := d.Add(text[:at]) + d.Add(text[at:])
			if text[:length] != tc.document || d.IsClosed() != tc.closes {
				t.Errorf("%q, split at %d: got %q, closed: %t; want %q, %t", text, at, text[:length], d.IsClosed(), tc.document, tc.closes)
			}
		}
	}
}
