package cluster

import "testing"

func TestATokenMayBePastedWithQuotesAndLineBreaks(t *testing.T) {
	_, token := founded(t)
	text := token.Text()
	for _, pasted := range []string{`"` + text + `"`, "“" + text + "”", "\ufeff" + text[:30] + "\r\n  " + text[30:] + "\r\n", "`" + text + "`"} {
		if got, err := ParseToken(pasted); err != nil || got.Text() != text {
			t.Errorf("%q: %v", pasted, err)
		}
	}
}
