package rerank

import (
	"slices"
	"strings"
)

// BERT tells the query from the document by adding one vector to the query's tokens, and another to the document's. These are the token
// types 0 and 1. llama.cpp gives all tokens type 0, which ruins the scores. The scoring copy restores the types:
//
//  1. The two types are swapped, so that the original tokens get the document's.
//  2. Each token gets a twin for the query, whose vector makes up for the difference between the types. [CLS] always belongs to the
//     query, so its own vector is changed.
//  3. The texts are tokenized here, and each token is sent as an invented word. llama.cpp's own tokenizer differs from BERT's, for
//     example in Korean and in very long words.

// restoreTokenTypes changes a model with a WordPiece tokenizer, and returns its Scorer.
func (f *file) restoreTokenTypes(tokens []string) (*Scorer, error) {
	words, err := f.wordPiece(tokens)
	if err != nil {
		return nil, err
	}
	types, err := f.readable("token_types.weight")
	if err != nil {
		return nil, err
	}
	vectors, err := f.readable("token_embd.weight")
	if err != nil {
		return nil, err
	}

	columns, rows := vectors.dimensions()
	if typeColumns, typeRows := types.dimensions(); typeRows != 2 || typeColumns != columns || rows != int64(len(tokens)) {
		return nil, unsupported("it lacks two token types, or a vector for each token")
	}
	toQueryType, err := differenceOfRows(types)
	if err != nil {
		return nil, unsupported("its file is damaged, because %v", err)
	}

	// llama.cpp adds the first and the last token, which it finds by these keys.
	first := int64(slices.Index(tokens, firstToken))
	f.set("tokenizer.ggml.bos_token_id", uint32(first))
	f.set("tokenizer.ggml.seperator_token_id", uint32(slices.Index(tokens, separator)))

	types.replace(columns, 2, func(old *tensor, index int64) ([]float32, error) { return old.row(1 - index) })
	vectors.replace(columns, 2*rows, func(old *tensor, index int64) ([]float32, error) {
		row, err := old.row(index % rows)
		if index == first || index >= rows {
			for i := range row {
				row[i] += toQueryType[i]
			}
		}
		return row, err
	})

	f.inventWords(len(tokens))
	return &Scorer{IsBERT: true, Template: "{query} " + queryWord(slices.Index(tokens, separator)) + " {document}", Words: words}, nil
}

// differenceOfRows returns the first row minus the second.
func differenceOfRows(t *tensor) ([]float32, error) {
	difference, err := t.row(0)
	if err != nil {
		return nil, err
	}
	second, err := t.row(1)
	for i := range second {
		difference[i] -= second[i]
	}
	return difference, err
}

// wordPiece returns the file's tokenizer.
func (f *file) wordPiece(tokens []string) (*WordPiece, error) {
	for _, needed := range []string{firstToken, separator, unknownToken} {
		if !slices.Contains(tokens, needed) {
			return nil, unsupported("its vocabulary lacks %s", needed)
		}
	}

	w := &WordPiece{Tokens: tokens, Lowercases: f.Get("tokenizer.ggml.normalizer.lowercase").Bool(true)}
	w.StripsAccents = f.Get("tokenizer.ggml.normalizer.strip_accents").Bool(w.Lowercases)
	isCapitalized := func(token string) bool { return strings.HasPrefix(token, wordStart+"The") }
	if w.Lowercases && slices.ContainsFunc(tokens, isCapitalized) {
		return nil, unsupported("it was trained on cased text, but its file lacks tokenizer.ggml.normalizer.lowercase")
	}
	return w, nil
}

// inventWords replaces the vocabulary by the words for the document's tokens, followed by those for the query's.
func (f *file) inventWords(count int) {
	words := make([]string, 2*count)
	for id := range count {
		words[id] = wordStart + documentWord(id)
		words[count+id] = wordStart + queryWord(id)
	}
	f.set("tokenizer.ggml.tokens", words)

	const normalToken = 1
	f.set("tokenizer.ggml.token_type", slices.Repeat([]int32{normalToken}, len(words)))
	if scores, exist := f.Get("tokenizer.ggml.scores").WithZeros(count); exist {
		f.Set("tokenizer.ggml.scores", scores)
	}
	if f.Get("bert.vocab_size") != nil {
		f.set("bert.vocab_size", uint32(2*count))
	}
}
