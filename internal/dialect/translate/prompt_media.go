package translate

import (
	"bytes"
	"encoding/base64"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// media is an image or an audio recording. It has either its data or a URL.
type media struct {
	field string
	kind  string          // such as image/png or audio/wav; "" with an address
	data  rawjson.Escaped // in base64
	url   rawjson.Escaped
}

func (m *media) isAudio() bool { return strings.HasPrefix(m.kind, "audio/") }

// asURL returns the URL, or the data as a data URL.
func (m *media) asURL() joined {
	if m.url != nil {
		return joined{m.url}
	}
	return joined{rawjson.Quote("data:" + m.kind + ";base64,").Inside(), m.data}
}

// embedded returns a piece with data in base64. If kind is "", it is detected from the first bytes.
func (r *reading) embedded(kind string, data rawjson.Escaped) piece {
	for _, lineEnd := range []string{`\r`, `\n`} { // Ollama skips them, but llama-server takes one for the end
		if bytes.Contains(data, []byte(lineEnd)) {
			r.reserveMemory(len(data))
			data = r.without(data, lineEnd)
		}
	}
	if kind == "" {
		kind = kindOfData(data)
	}
	return piece{media: &media{field: r.field(), kind: kind, data: data}}
}

// without returns base64 data with every occurrence of an escape sequence removed.
func (r *reading) without(data rawjson.Escaped, escape string) rawjson.Escaped {
	if bytes.Contains(data, []byte(`\\`)) {
		r.refuse("is not valid base64")
	}
	if r.err != nil {
		return nil
	}
	return bytes.ReplaceAll(data, []byte(escape), nil)
}

// kindOfData returns the media type of data in base64. Engines look at the data themselves, so an unknown type passes as a JPEG.
func kindOfData(data rawjson.Escaped) string {
	const enough = 24 // characters, for the signatures of all formats
	head := bytes.ReplaceAll(data[:min(len(data), 2*enough)], []byte(`\/`), []byte("/"))
	first, _ := base64.StdEncoding.AppendDecode(nil, head[:min(len(head), enough)]) // the bytes before an error will do
	switch kind := http.DetectContentType(first); {
	case kind == "audio/wave":
		return "audio/wav"
	case kind == "audio/mpeg":
		return "audio/mp3"
	case strings.HasPrefix(kind, "image/"):
		return kind
	}
	return "image/jpeg"
}

// pictureAt reads the URL of an image, which may be a data URL.
func (r *reading) pictureAt(v rawjson.Value) piece {
	url := r.string(v)
	rest, holdsData := url.CutPrefix("data:")
	if !holdsData {
		return piece{media: &media{field: r.field(), url: url}}
	}
	kind, data, found := bytes.Cut(rest, []byte(";base64,"))
	if !found || len(kind) > maxPromptName {
		r.refuse("must contain base64 data")
		return piece{}
	}
	return r.embedded(rawjson.Escaped(kind).String(), data)
}
