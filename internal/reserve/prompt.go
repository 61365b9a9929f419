package reserve

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/rawjson"
)

const (
	mostTokensPerImage = 4096
	fileBytesPerToken  = 8  // of a document or a recording in base64
	templateTokens     = 32 // what a chat template adds beyond the tokens of the request's JSON
)

// imageStarts are the beginnings of an image's URL, and of JPEG, PNG, GIF and WebP in base64.
var imageStarts = []string{"http", "data:image/", "/9j/", "iVBOR", "R0lGOD", "UklGR"}

// mostTokens estimates the tokens of a request's prompt from above, without a tokenizer.
func mostTokens(body rawjson.Value) int64 {
	tokens := templateTokens + mostTextTokens(body)
	body.Strings(func(key rawjson.Escaped, text rawjson.Value) {
		switch {
		case key.Is("images"), slices.ContainsFunc([]string{"url", "image_url", "data"}, key.Is) && isImage(text):
			tokens += mostTokensPerImage - mostTextTokens(text)
		case key.Is("data"), key.Is("file_data"):
			tokens += int64(len(text))/fileBytesPerToken - mostTextTokens(text)
		}
	})
	return tokens
}

// mostTextTokens counts a token for each byte, and half a token for spaces and lower-case letters, which tokenizers join into words.
func mostTextTokens(text []byte) int64 {
	halves := 2 * int64(len(text))
	for _, b := range text {
		if b == ' ' || 'a' <= b && b <= 'z' {
			halves--
		}
	}
	return halves / 2
}

func isImage(text rawjson.Value) bool {
	return slices.ContainsFunc(imageStarts, func(start string) bool {
		_, found := text.Inside().CutPrefix(start)
		return found
	})
}
