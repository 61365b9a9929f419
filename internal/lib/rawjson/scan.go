package rawjson

// The results of a scan that fails.
const (
	invalid = -1
	tooDeep = -2
)

// Walk reads the object or array that begins at i, and returns its end. The result is negative if the text is invalid, or has more
// than the given levels. Walk calls yield, which may be nil, with each key and value, until yield returns false.
func Walk(data []byte, i, levels int, yield func(key, value []byte) bool) int {
	if levels == 0 {
		return tooDeep
	}
	object, closing := data[i] == '{', data[i]+2 // in ASCII, } is { + 2 and ] is [ + 2
	if i = Space(data, i+1); i < len(data) && data[i] == closing {
		return i + 1
	}
	for {
		var key []byte
		if object {
			if i == len(data) || data[i] != '"' {
				return invalid
			}
			end := skipString(data, i)
			if end < 0 {
				return invalid
			}
			key = data[i+1 : end-1]
			if i = Space(data, end); i == len(data) || data[i] != ':' {
				return invalid
			}
			i = Space(data, i+1)
		}
		end := skip(data, i, levels-1)
		if end < 0 {
			return end
		}
		if yield != nil && !yield(key, data[i:end]) {
			return end
		}
		if i = Space(data, end); i == len(data) {
			return invalid
		}
		if data[i] == closing {
			return i + 1
		}
		if data[i] != ',' {
			return invalid
		}
		i = Space(data, i+1)
	}
}

// Space returns the index of the first byte at or after i that is not white space.
func Space(data []byte, i int) int {
	for i < len(data) && data[i] <= ' ' && (data[i] == ' ' || data[i] == '\n' || data[i] == '\t' || data[i] == '\r') {
		i++
	}
	return i
}

// skip returns the end of the JSON value that begins at i. The result is negative as in Walk.
func skip(data []byte, i, levels int) int {
	if i >= len(data) {
		return invalid
	}
	switch data[i] {
	case '"':
		return skipString(data, i)
	case '{', '[':
		return Walk(data, i, levels, nil)
	case 't':
		return skipWord(data, i, "true")
	case 'f':
		return skipWord(data, i, "false")
	case 'n':
		return skipWord(data, i, "null")
	}
	return skipNumber(data, i)
}

func skipString(data []byte, i int) int {
	i++
	for {
		for i < len(data) && ((data[i] >= '#' && data[i] != '\\') || data[i] == ' ') { // nearly all bytes
			i++
		}
		if i >= len(data) {
			return invalid
		}
		switch c := data[i]; {
		case c == '"':
			return i + 1
		case c < ' ':
			return invalid
		case c == '\\':
			if i++; i == len(data) {
				return invalid
			}
			switch data[i] {
			case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
			case 'u':
				if _, ok := Hex4(data[i+1:]); !ok {
					return invalid
				}
				i += 4
			default:
				return invalid
			}
		}
		i++
	}
}

func skipWord(data []byte, i int, word string) int {
	if len(data)-i < len(word) || string(data[i:i+len(word)]) != word {
		return invalid
	}
	return i + len(word)
}

func skipNumber(data []byte, i int) int {
	digits := func() bool {
		start := i
		for i < len(data) && data[i] >= '0' && data[i] <= '9' {
			i++
		}
		return i > start
	}
	if data[i] == '-' {
		i++
	}
	zero := i < len(data) && data[i] == '0'
	if start := i; !digits() || (zero && i > start+1) {
		return invalid
	}
	if i < len(data) && data[i] == '.' {
		if i++; !digits() {
			return invalid
		}
	}
	if i < len(data) && (data[i] == 'e' || data[i] == 'E') {
		if i++; i < len(data) && (data[i] == '+' || data[i] == '-') {
			i++
		}
		if !digits() {
			return invalid
		}
	}
	return i
}

// Hex4 reads the four digits of an escape such as \u00e9.
func Hex4(s []byte) (r rune, ok bool) {
	if len(s) < 4 {
		return 0, false
	}
	for _, c := range s[:4] {
		switch {
		case c >= '0' && c <= '9':
			c -= '0'
		case c >= 'a' && c <= 'f':
			c -= 'a' - 10
		case c >= 'A' && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, false
		}
		r = r<<4 | rune(c)
	}
	return r, true
}
