package main

import (
	"hash/crc32"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// split cuts a text into tokens. Up to eight letters are one token with the space before them, and so is each other character.
func split(text string) (pieces []string) {
	const longestWord = 8
	for text != "" {
		// Ollama draws the marker at random, so two Ollamas would otherwise count the same prompt differently.
		if mediaMarker != "" && strings.HasPrefix(text, mediaMarker) {
			pieces = append(pieces, pairsOf(mediaMarker)...)
			text = text[len(mediaMarker):]
			continue
		}

		start := 0
		if text[0] == ' ' {
			start = 1
		}
		end := start
		for end < min(len(text), start+longestWord) && isLetter(text[end]) {
			end++
		}
		if end == start {
			_, end = utf8.DecodeRuneInString(text)
		}
		pieces = append(pieces, text[:end])
		text = text[end:]
	}
	return pieces
}

// pairsOf cuts a text into pieces of two bytes, which is about what a real tokenizer makes of hexadecimal digits.
func pairsOf(text string) (pieces []string) {
	for pair := range slices.Chunk([]byte(text), 2) {
		pieces = append(pieces, string(pair))
	}
	return pieces
}

func isLetter(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }

// encode returns the ids of a text's tokens. They are the same in every process.
func (s *server) encode(text string) []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := []int{}
	for _, piece := range split(text) {
		id := int(crc32.ChecksumIEEE([]byte(piece)) >> 1)
		s.pieces[id] = piece
		ids = append(ids, id)
	}
	return ids
}

// tokensOf returns the ids of a text, or of a list of texts and ids. Ollama sends such lists to keep the text of messages apart from
// the markup around them.
func (s *server) tokensOf(content gjson.Result) []int {
	ids := []int{}
	for _, part := range content.Array() {
		if part.Type == gjson.Number {
			ids = append(ids, int(part.Int()))
		} else {
			ids = append(ids, s.encode(part.Str)...)
		}
	}
	return ids
}

func (s *server) decode(ids []int) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var text strings.Builder
	for _, id := range ids {
		text.WriteString(s.pieces[id])
	}
	return text.String()
}
