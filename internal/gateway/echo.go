package gateway

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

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

// beforeEcho ends a text, which is valid UTF-8, at the first word from which it repeats the request's body.
func beforeEcho(text, model string, body []byte) string {
	var phrases []phrase
	at := 0
	for word := range strings.SplitAfterSeq(text, " ") {
		before, rest := text[:at], text[at:]
		longEnough := len(rest) >= echoLength || strings.HasSuffix(before, ": ")
		if longEnough && !namesModel(strings.Trim(word, `"'.,:; `), model) {
			plain := strings.ToValidUTF8(rest[:min(len(rest), echoLength)], "") // its last character may be incomplete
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
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, `\`, `\\`))) {
		if unit < utf8.RuneSelf {
			escaped = append(escaped, byte(unit))
		} else {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}

// firstPhraseIn returns where the earliest phrase that the body contains begins in the error, or end if there is none. It reads the body
// once for all phrases, and again only for the few at the error's end that are too short to be looked up. It returns 0 if it gives up.
func firstPhraseIn(body []byte, phrases []phrase, end int) int {
	byHead := map[uint64][]phrase{}
	var mayBegin [1 << 16]bool // by a hash of the head; much faster than the map
	hash := func(head uint64) uint16 { return uint16(head * 0x9e3779b97f4a7c15 >> 48) }
	for _, p := range phrases {
		if len(p.text) >= headLength {
			head := binary.LittleEndian.Uint64(p.text)
			byHead[head], mayBegin[hash(head)] = append(byHead[head], p), true
		} else if bytes.Contains(body, p.text) {
			end = min(end, p.at)
		}
	}
	for comparisons := 0; len(body) >= headLength; body = body[1:] {
		head := binary.LittleEndian.Uint64(body)
		if !mayBegin[hash(head)] {
			continue
		}
		for _, p := range byHead[head] {
			if comparisons++; comparisons > maxComparisons {
				return 0
			}
			if p.at < end && bytes.HasPrefix(body, p.text) {
				end = p.at
			}
		}
	}
	return end
}
