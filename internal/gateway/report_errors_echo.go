package gateway

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Operators see the errors of all users' requests, and an engine's error may quote the prompt. This file finds such an echo, so that it
// can be cut off.

const (
	// echoLength is how many bytes an error must share with the request to count as a quotation without quotation marks.
	echoLength = 20
	// headLength is the number of bytes by which phrases are looked up.
	headLength = 8
	// maxComparisons bounds the search in a body that nearly repeats the error again and again.
	maxComparisons = 1 << 23
)

// phrase is a part of an error, as a request's body would have it.
type phrase struct {
	at   int // where it begins in the error
	text []byte
}

// beforeEcho cuts an error's text, which is valid UTF-8, at the first word from which it repeats the request's body. The model's name
// does not count as a repetition.
func beforeEcho(text, model string, body []byte) string {
	// Each word begins a phrase to search for. The body may have it as it is, or with JSON escapes.
	var phrases []phrase
	at := 0
	for word := range strings.SplitAfterSeq(text, " ") {
		// After a colon, even a short rest may be a quotation.
		rest := text[at:]
		longEnough := len(rest) >= echoLength || strings.HasSuffix(text[:at], ": ")
		if longEnough && !namesModel(strings.Trim(word, `"'.,:; `), model) {
			// The cut may split a character, which is then dropped.
			plain := strings.ToValidUTF8(rest[:min(len(rest), echoLength)], "")
			phrases = append(phrases, phrase{at, []byte(plain)})
			if escaped := asASCII(plain); string(escaped) != plain {
				phrases = append(phrases, phrase{at, escaped})
			}
		}
		at += len(word)
	}

	return text[:firstPhraseIn(body, phrases, len(text))]
}

// asASCII returns a text as an encoder of ASCII-only JSON writes it.
func asASCII(text string) (escaped []byte) {
	text = strings.ReplaceAll(text, `\`, `\\`)
	for _, unit := range utf16.Encode([]rune(text)) {
		if unit < utf8.RuneSelf {
			escaped = append(escaped, byte(unit))
		} else {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}

// firstPhraseIn searches the body for the phrases, and returns the lowest position in the error among those that it finds. It returns end
// if it finds none, and 0 if the search takes too long.
func firstPhraseIn(body []byte, phrases []phrase, end int) int {
	// The phrases are indexed by their first bytes, so that one pass over the body finds them all. mayBegin is a filter in front of the
	// map, which is much slower.
	byHead := map[uint64][]phrase{}
	var mayBegin [1 << 16]bool
	hash := func(head uint64) uint16 { return uint16(head * hashMultiplier >> 48) }

	for _, p := range phrases {
		if len(p.text) >= headLength {
			head := binary.LittleEndian.Uint64(p.text)
			byHead[head] = append(byHead[head], p)
			mayBegin[hash(head)] = true
		} else if bytes.Contains(body, p.text) {
			// The few phrases at the error's end are too short for the index, and are searched for one by one.
			end = min(end, p.at)
		}
	}

	comparisons := 0
	for ; len(body) >= headLength; body = body[1:] {
		head := binary.LittleEndian.Uint64(body)
		if !mayBegin[hash(head)] {
			continue
		}
		for _, p := range byHead[head] {
			comparisons++
			if comparisons > maxComparisons {
				return 0
			}
			if p.at < end && bytes.HasPrefix(body, p.text) {
				end = p.at
			}
		}
	}
	return end
}
