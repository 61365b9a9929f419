package dialect

import (
	"unicode/utf16"
	"unicode/utf8"
)

// match compares the text that the client has with the text of another response, which comes in pieces. Both are escaped,
// perhaps differently.
type match struct {
	want     []byte // the part of the client's text that is not matched yet
	unit     unit   // the unit before want
	used     int    // how many bytes of unit are matched
	high     rune   // the high surrogate at the end of the last piece, which waits for its other half
	heldBack []byte // new text that ends with half a character, which waits for its other half
}

// all reports whether the other response has repeated all of the client's text.
func (m *match) all() bool { return len(m.want) == 0 && m.used == m.unit.n && m.high == 0 }

// found returns how many bytes of the client's text are matched, rounded down to the beginning of a character.
func (m *match) found(had []byte) int {
	n := len(had) - len(m.want)
	if m.used < m.unit.n {
		n -= m.unit.size
	}
	return n
}

// rest returns the part of a piece that the client does not have, in whole characters. It returns false if the piece differs
// from the client's text.
func (m *match) rest(text []byte) (fresh []byte, ok bool) {
	if fresh, ok = m.fresh(text); !ok || len(fresh) == 0 {
		return fresh, ok
	}
	if m.heldBack != nil {
		fresh = append(m.heldBack, fresh...)
		m.heldBack = nil
	}
	if n := len(fresh) - 6; n >= 0 && half(fresh) {
		if high, _ := escapedSurrogate(fresh[n:]); high != 0 && high < lowSurrogates {
			m.heldBack = append([]byte{}, fresh[n:]...)
			fresh = fresh[:n]
		}
	}
	return fresh, true
}

// fresh is like rest, but its result may end with half a character.
func (m *match) fresh(text []byte) (fresh []byte, ok bool) {
	inside := false // the client has a part of this piece
	for len(text) > 0 && !m.all() {
		have := nextUnit(text)
		if m.high != 0 {
			low, _ := escapedSurrogate(text)
			pair := utf16.DecodeRune(m.high, low)
			if pair == utf8.RuneError {
				return nil, false
			}
			have.write(pair)
			have.size, have.high, m.high = 6, 0, 0
		} else if have.high != 0 && have.size == len(text) && !m.halfNext() {
			m.high = have.high // the other half comes with the next piece
			return text[len(text):], true
		}
		for _, c := range have.bytes[:have.n] {
			if m.used == m.unit.n {
				if len(m.want) == 0 {
					return nil, false // the client has only half of this character
				}
				m.unit, m.used = nextUnit(m.want), 0
				m.want = m.want[m.unit.size:]
			}
			if m.unit.bytes[m.used] != c {
				return nil, false
			}
			m.used++
		}
		text, inside = text[have.size:], true
	}
	if inside && len(text) > 0 && nextUnit(text).split {
		return nil, false // the client has only half of this character
	}
	return text, true
}

// halfNext reports whether the client's text also continues with a lone high surrogate.
func (m *match) halfNext() bool {
	return m.used == m.unit.n && len(m.want) > 0 && nextUnit(m.want).high != 0
}

// Repeat compares another node's response to the same request with the text that the client has. Unlike a Replay, it writes
// nothing.
type Repeat struct{ text, thinking match }

// NewRepeat returns a Repeat for the client's escaped text and thinking, which must not change.
func NewRepeat(text, thinking []byte) *Repeat {
	return &Repeat{text: match{want: text}, thinking: match{want: thinking}}
}

// Follow compares a record of the other response. more reports that the other response has gone beyond what the client has, and same
// that the two agree so far.
func (r *Repeat) Follow(ev Event) (more, same bool) {
	thinking, sameThinking := r.thinking.rest(ev.Thinking)
	text, sameText := r.text.rest(ev.Text)
	caughtUp := r.text.all() && r.thinking.all()
	if !sameThinking || !sameText || (!caughtUp && (ev.Done || ev.Tool || ev.Reason != "")) {
		return false, false
	}
	return caughtUp && (len(text)+len(thinking) > 0 || ev.Done || ev.Tool || ev.Reason != ""), true
}
