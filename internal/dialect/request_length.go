package dialect

// ExpectsRefusal reports whether the request's API format answers a prompt that is too long with an error, and never truncates it.
func (r *Request) ExpectsRefusal() bool {
	return r.Route == MessagesRoute || (r.Route == ResponsesRoute && !r.Has(Truncation))
}

// LeastTokens returns a lower bound for the tokens of the prompt, with any usual tokenizer. It counts one token for each word, and one more
// for every further 16 letters of a long one.
func (r *Request) LeastTokens() (tokens int) {
	const lettersPerToken = 16
	for _, text := range r.Texts() {
		letters := 0
		for i := 0; i < len(text); i++ {
			switch c := text[i]; {
			case c == ' ':
				letters = 0
			case c == '\\':
				// An escape is not a letter.
				i++
			case beginsLetter(c):
				letters++
				if letters%lettersPerToken == 1 {
					tokens++
				}
			}
		}
	}
	return tokens
}

// beginsLetter reports whether a byte is an ASCII letter or digit, or the first byte of a longer UTF-8 character.
func beginsLetter(c byte) bool {
	const (
		lowerCaseBit = 0x20
		minLeadByte  = 0xc0
	)
	isLetter := c|lowerCaseBit >= 'a' && c|lowerCaseBit <= 'z'
	isDigit := c >= '0' && c <= '9'
	return isLetter || isDigit || c >= minLeadByte
}
