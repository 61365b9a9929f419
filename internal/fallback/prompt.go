package fallback

import (
	"bytes"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

const (
	mostTokensPerImage = 4096
	fileBytesPerToken  = 8 // of a document or a recording in base64
	// mostTokensPerNewImage is what OpenAI bills for its largest image of the highest quality.
	mostTokensPerNewImage = 6240
	templateTokens        = 32 // what a chat template adds beyond the tokens of the request's JSON
)

// fileKeys name the members that may have an image or another file.
var fileKeys = []string{"images", "url", "image_url", "data", "file_data"}

// imageStarts are the beginnings of an image's URL, and of JPEG, PNG, GIF and WebP in base64.
var imageStarts = []string{"http", "data:image/", "/9j/", "iVBOR", "R0lGOD", "UklGR"}

// mostTokens estimates an upper bound for the tokens of a request's prompt, without a tokenizer.
func mostTokens(body rawjson.Value) int64 {
	tokens := templateTokens + mostTextTokens(body)
	body.Strings(func(key rawjson.Escaped, text rawjson.Value) {
		switch {
		case !slices.ContainsFunc(fileKeys, key.Is), !isURL(text) && !isBase64(text): // these keys may have text too
		case key.Is("images"), isImage(text):
			tokens += mostTokensPerImage - mostTextTokens(text)
		case isBase64(text):
			tokens += int64(len(text))/fileBytesPerToken - mostTextTokens(text)
		}
	})
	return tokens
}

// mostTextTokens counts a token for each byte, and half a token for spaces and lower-case letters, which tokenizers join into words.
func mostTextTokens(text []byte) int64 {
	halves := 2 * int64(len(text))
	for _, b := range text {
		if b == ' ' || ('a' <= b && b <= 'z') {
			halves--
		}
	}
	return halves / 2
}

func isURL(text rawjson.Value) bool {
	_, found := text.Inside().CutPrefix("http")
	return found && !bytes.ContainsRune(text, ' ')
}

// isBase64 reports whether a string is base64, alone or in a data URL. It may have escaped slashes and line ends.
func isBase64(text rawjson.Value) bool {
	data := []byte(text.Inside())
	if bytes.HasPrefix(data, []byte("data:")) {
		_, data, _ = bytes.Cut(data, []byte(","))
	}
	return len(data) > 0 && !slices.ContainsFunc(data, func(b byte) bool {
		alphanumeric := ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z') || ('0' <= b && b <= '9')
		return !alphanumeric && strings.IndexByte(`+/-_=\`, b) < 0
	})
}

func isImage(text rawjson.Value) bool {
	return slices.ContainsFunc(imageStarts, func(start string) bool {
		_, found := text.Inside().CutPrefix(start)
		return found
	})
}
