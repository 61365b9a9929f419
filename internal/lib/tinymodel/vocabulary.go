package tinymodel

import (
	"cmp"
	"slices"
	"strings"
)

// endOfText is the token that ends a response. The tokens before it are the 256 bytes in order.
const endOfText = 256

// vocabulary is the vocabulary of a byte-pair tokenizer. Tokens are spelled as in GPT-2, which writes every byte as a letter. Merges
// are in the order of rank.
type vocabulary struct {
	tokens, merges []string
	// splitter is llama.cpp's name for the rule that splits a text before pairs are merged.
	splitter string
}

// bytesOnly returns a vocabulary in which every byte is a token. So tokenizing a text always gives the tokens that generated it.
func bytesOnly() vocabulary {
	v := vocabulary{splitter: "gpt-2", merges: []string{}}
	for b := range 256 {
		v.tokens = append(v.tokens, spell(string([]byte{byte(b)})))
	}
	v.tokens = append(v.tokens, "<|endoftext|>")
	return v
}

// Tokenizer is a trained model's byte-pair tokenizer, as its GGUF file has it.
type Tokenizer struct {
	Tokens, Merges []string
	Splitter       string
}

// vocabulary returns bytesOnly with the tokenizer's further tokens. The merges decide how a text is split, whatever the tokens' order.
func (t Tokenizer) vocabulary() vocabulary {
	v := bytesOnly()
	first := slices.Clone(v.tokens)
	for _, token := range t.Tokens {
		if !slices.Contains(first, token) {
			v.tokens = append(v.tokens, token)
		}
	}
	v.merges = append(v.merges, t.Merges...)
	v.splitter = cmp.Or(t.Splitter, v.splitter)
	return v
}

// withPhrases returns bytesOnly plus the phrases, their words, all prefixes of these words, and the merges that build them: first
// words from bytes, then phrases from words. Every word begins with its space. index has the token of each phrase, word and prefix.
func withPhrases(phrases []string) (v vocabulary, index map[string]int) {
	v, index = bytesOnly(), map[string]int{}
	// This rule splits only digits, so a token can contain spaces and punctuation.
	v.splitter = "superbpe"
	merge := func(left, right string) {
		if _, ok := index[left+right]; ok {
			return
		}
		index[left+right] = len(v.tokens)
		v.tokens = append(v.tokens, spell(left+right))
		v.merges = append(v.merges, spell(left)+" "+spell(right))
	}
	for _, phrase := range phrases {
		for _, word := range words(phrase) {
			for n := 1; n < len(word); n++ {
				merge(word[:n], word[n:n+1])
			}
		}
	}
	for _, phrase := range phrases {
		said := ""
		for _, word := range words(phrase) {
			if said != "" {
				merge(said, word)
			}
			said += word
		}
	}
	return v, index
}

// words splits a phrase before each space.
func words(phrase string) []string {
	words := strings.Split(phrase, " ")[1:]
	for i := range words {
		words[i] = " " + words[i]
	}
	return words
}

func (v vocabulary) types() []int32 {
	types := make([]int32, len(v.tokens))
	for i := range types {
		types[i] = tokenNormal
	}
	types[endOfText] = tokenControl
	return types
}

// spell writes bytes in GPT-2's letters. Printable bytes of Latin-1 stay as they are. The others become the letters from U+0100 on, in
// order.
func spell(s string) string {
	var out strings.Builder
	for i := range len(s) {
		out.WriteRune(letters[s[i]])
	}
	return out.String()
}

var letters = func() (letters [256]rune) {
	next := rune(0x100)
	for b := range letters {
		if ('!' <= b && b <= '~') || (0xa1 <= b && b <= 0xac) || 0xae <= b {
			letters[b] = rune(b)
		} else {
			letters[b] = next
			next++
		}
	}
	return letters
}()
