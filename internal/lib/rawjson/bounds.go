package rawjson

import "bytes"

// This file finds where a value ends, and leaves it to gjson to check what lies in between. gjson's own iterators do not fit: they
// allocate for each key with an escape, do not say where a key is, and do not tell how deeply a value is nested.

// valueAt returns the value that begins at i, or nil if none begins there or the text ends within it. Depth is its number of levels.
func valueAt(text []byte, i int) (v Value, depth int) {
	if i >= len(text) {
		return nil, 0
	}

	var end int
	switch text[i] {
	case '"':
		end = stringEnd(text, i)
	case '{', '[':
		end, depth = nestedEnd(text, i)
	case 't', 'n':
		end = i + len("true")
	case 'f':
		end = i + len("false")
	default:
		end = numberEnd(text, i)
	}

	if end == i || end > len(text) {
		return nil, depth
	}
	return text[i:end], depth
}

// stringEnd returns the index after the string that begins at i. If the string has no end, the index lies beyond the text.
func stringEnd(text []byte, i int) int {
	// Keys and the elements of huge lists are short, and a loop finds their end sooner than IndexByte.
	const shortString = 16
	for last := min(i+shortString, len(text)-1); i < last && text[i+1] != '\\'; i++ {
		if text[i+1] == '"' {
			return i + 2
		}
	}

	for {
		distance := bytes.IndexByte(text[i+1:], '"')
		if distance < 0 {
			return len(text) + 1
		}
		i += 1 + distance

		// A quote is escaped by an odd number of backslashes.
		backslashes := i - len(bytes.TrimRight(text[:i], `\`))
		if backslashes%2 == 0 {
			return i + 1
		}
	}
}

// nestedEnd is like stringEnd for an object or an array. It also returns the most levels that were open at once.
func nestedEnd(text []byte, i int) (end, depth int) {
	for open := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = stringEnd(text, i) - 1
		case '{', '[':
			open++
			depth = max(depth, open)
		case '}', ']':
			open--
			if open == 0 {
				return i + 1, depth
			}
		}
	}
	return len(text) + 1, depth
}

// numberEnd returns the index after the sign, the digits, the fraction and the exponent that begin at i.
func numberEnd(text []byte, i int) int {
	rest := withoutDigits(bytes.TrimPrefix(text[i:], []byte("-")))
	if fraction, found := bytes.CutPrefix(rest, []byte(".")); found {
		rest = withoutDigits(fraction)
	}
	if len(rest) > 0 && (rest[0] == 'e' || rest[0] == 'E') {
		rest = withoutDigits(bytes.TrimLeft(rest[1:], "+-"))
	}
	return len(text) - len(rest)
}

func withoutDigits(text []byte) []byte {
	for len(text) > 0 && isDigit(text[0]) {
		text = text[1:]
	}
	return text
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// after returns the index of what follows a separator at i, with white space around it. Without that separator, it returns the text's end.
func after(text []byte, i int, separator byte) int {
	i = SkipSpace(text, i)
	if i == len(text) || text[i] != separator {
		return len(text)
	}
	return SkipSpace(text, i+1)
}

// SkipSpace returns the index of the first byte at or after i that is not white space.
func SkipSpace(text []byte, i int) int {
	for i < len(text) && isSpace[text[i]] {
		i++
	}
	return i
}

var isSpace = [256]bool{' ': true, '\n': true, '\t': true, '\r': true}
