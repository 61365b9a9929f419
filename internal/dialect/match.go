package dialect

import (
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// matcher compares the text that the client has with the text of another response, which comes in pieces. Both are escaped,
// perhaps differently, so it decodes them one unit (a byte or an escape) at a time. JSON escapes some characters as a high and a low
// surrogate, and a piece may end between the two.
type matcher struct {
	want     []byte // the part of the client's text that is not matched yet
	unit     unit   // the unit of the client's text that is being matched; want follows it
	used     int    // how many bytes of unit are matched
	high     rune   // the high surrogate at the end of the last piece, which waits for its other half
	heldBack []byte // new text that ends with half a character, which waits for its other half
}

// caughtUp reports whether the other response has repeated all of the client's text.
func (m *matcher) caughtUp() bool { return len(m.want) == 0 && m.used == m.unit.n && m.high == 0 }

// matchedBytes returns how many bytes of the client's text are matched, rounded down to the beginning of a character.
func (m *matcher) matchedBytes(clientText []byte) int {
	n := len(clientText) - len(m.want)
	if m.used < m.unit.n {
		n -= m.unit.size
	}
	return n
}

// newText returns the part of a piece that the client does not have, in whole characters. It returns false if the piece differs
// from the client's text.
func (m *matcher) newText(text []byte) (fresh []byte, ok bool) {
	fresh, ok = m.skipMatched(text)
	if !ok || len(fresh) == 0 {
		return fresh, ok
	}

	if m.heldBack != nil {
		fresh = append(m.heldBack, fresh...)
		m.heldBack = nil
	}

	// A high surrogate at the end is held back until its other half arrives.
	if n := len(fresh) - unicodeEscapeLength; n >= 0 && endsMidCharacter(fresh) {
		if high, _ := escapedSurrogate(fresh[n:]); high != 0 && high < lowSurrogates {
			m.heldBack = append([]byte{}, fresh[n:]...)
			fresh = fresh[:n]
		}
	}
	return fresh, true
}

// skipMatched is like newText, but its result may end with half a character.
func (m *matcher) skipMatched(text []byte) (fresh []byte, ok bool) {
	matchedSome := false
	for len(text) > 0 && !m.caughtUp() {
		got := nextUnit(text)
		endsWithHigh := got.high != 0 && got.size == len(text)
		if m.high != 0 {
			// The last piece ended with a high surrogate, so this one must begin with the low one.
			low, _ := escapedSurrogate(text)
			pair := utf16.DecodeRune(m.high, low)
			if pair == utf8.RuneError {
				return nil, false
			}
			got.write(pair)
			got.size = unicodeEscapeLength
			got.high = 0
			m.high = 0
		} else if endsWithHigh && !m.wantsHighSurrogate() {
			// The other half comes with the next piece.
			m.high = got.high
			return text[len(text):], true
		}

		if !m.consume(got.bytes[:got.n]) {
			return nil, false
		}
		text = text[got.size:]
		matchedSome = true
	}

	// If the new text continues a character, the client has only half of that character.
	if matchedSome && len(text) > 0 && nextUnit(text).continuation {
		return nil, false
	}
	return text, true
}

// consume advances through the client's text by the decoded bytes of one unit. It returns false if the client's text differs from
// them, or ends among them.
func (m *matcher) consume(decoded []byte) bool {
	for _, c := range decoded {
		if m.used == m.unit.n {
			if len(m.want) == 0 {
				return false
			}
			m.unit = nextUnit(m.want)
			m.used = 0
			m.want = m.want[m.unit.size:]
		}

		if m.unit.bytes[m.used] != c {
			return false
		}
		m.used++
	}
	return true
}

// wantsHighSurrogate reports whether the client's text also continues with a lone high surrogate.
func (m *matcher) wantsHighSurrogate() bool {
	return m.used == m.unit.n && len(m.want) > 0 && nextUnit(m.want).high != 0
}

// Repeat compares another node's response to the same request with what the client has. Unlike a Replay, it writes nothing.
type Repeat struct {
	text, thinking matcher
	calls          callMatcher
}

// NewRepeat returns a Repeat for the client's tool calls and its escaped text and thinking, which must not change. tools maps the other
// engine's names of tools to the client's, where the two differ.
func NewRepeat(text, thinking []byte, calls Calls, tools map[string]ToolName) *Repeat {
	return &Repeat{text: matcher{want: text}, thinking: matcher{want: thinking}, calls: newCallMatcher(calls, tools)}
}

// CaughtUp reports whether the other response has repeated all that the client has.
func (r *Repeat) CaughtUp() bool {
	return r.text.caughtUp() && r.thinking.caughtUp() && r.calls.caughtUp()
}

// Follow compares a record of the other response. more reports that the other response has gone beyond what the client has, and same
// that the two agree so far.
func (r *Repeat) Follow(ev Event) (more, same bool) {
	hadAllCalls := r.calls.caughtUp()
	thinking, sameThinking := r.thinking.newText(ev.Thinking)
	text, sameText := r.text.newText(ev.Text)
	if !sameThinking || !sameText || !r.calls.follow(&ev) {
		return false, false
	}

	// Some parsers pass on the white space before a call.
	if !hadAllCalls && strings.TrimSpace(Unescape(text)) == "" {
		text = nil
	}

	// A response differs too if it goes on to something else before it has repeated all that the client has.
	hasNewCall := (ev.Tool && hadAllCalls) || r.calls.isAhead()
	ends := ev.Done || ev.Reason != ""
	goesOn := len(text)+len(thinking) > 0 || hasNewCall || ends
	if !r.CaughtUp() {
		return false, !goesOn
	}
	return goesOn, true
}
