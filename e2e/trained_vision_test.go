package e2e

import (
	"bytes"
	"encoding/base64"
	"image"
	"image/color"
	"image/png"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestFieldTrainedVisionModelSeesPictures runs SmolVLM-256M-Instruct. No prompt names a colour, so only the picture can tell it.
func TestFieldTrainedVisionModelSeesPictures(t *testing.T) {
	testenv.Tier(t, "e2e")
	pair := newTappedPair(t, map[string]any{"model": "vision"}, "vision.gguf", "vision-projector.gguf")
	red, blue := circle(t, color.RGBA{R: 255, A: 255}), circle(t, color.RGBA{B: 255, A: 255})

	// Ollama puts a message's picture after its text, but this model has learned to see it first. So the picture has a message of its own.
	question := func(id, text, picture string) prompt {
		return pair.chat(t, id, map[string]any{
			"messages": []map[string]any{{"role": "user", "images": []string{picture}}, {"role": "user", "content": text}},
			"stream":   true, "options": map[string]any{"temperature": 0, "num_predict": 16},
		})
	}
	const whichColour = "What color is the circle?"

	t.Run("through another node", func(t *testing.T) {
		pair.tap.next(place{pieces: -1})
		request := question("picture", whichColour, red)
		got := undisturbed(t, pair.entry.url, []prompt{request})[0]
		expectColour(t, got, "red")

		alone := undisturbed(t, pair.engines[got.Node], []prompt{request})[0]
		if why := got.Differs(&alone); why != "" {
			t.Errorf("beside Ollama alone, %s", why)
		}
	})

	t.Run("a killed node", func(t *testing.T) {
		got, streams := pair.killDuring(t, question("kill", "Describe the image.", blue), place{pieces: 2, share: 0.5})
		if len(streams) != 2 || !strings.Contains(streams[1].request, blue) {
			t.Fatalf("got %d streams, want a second one whose request has the picture", len(streams))
		}

		begun, rest := streams[0].written().text, streams[1].written().text
		t.Logf("the engines generated %q and %q", begun, rest)
		if strings.Contains(strings.ToLower(begun), "blue") {
			t.Fatal("the first engine has named the colour, so the second one need not see the picture")
		}
		if got.Text != begun+rest {
			t.Errorf("the client has %q, want the text of both engines", got.Text)
		}
		expectColour(t, got, "blue")
	})
}

func expectColour(t *testing.T, got reply, want string) {
	t.Helper()
	t.Logf("the response is %q", got.Text)
	if !strings.Contains(strings.ToLower(got.Text), " "+want) {
		t.Errorf("got %q, want the colour %s", got.Text, want)
	}
}

// circle returns a PNG file in Base64, with a filled circle on white.
func circle(t *testing.T, fill color.Color) string {
	t.Helper()
	const side, radius = 256, 90
	picture := image.NewPaletted(image.Rect(0, 0, side, side), color.Palette{color.White, fill})
	for i := range picture.Pix {
		x, y := i%side-side/2, i/side-side/2
		if x*x+y*y < radius*radius {
			picture.Pix[i] = 1
		}
	}

	var file bytes.Buffer
	if err := png.Encode(&file, picture); err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(file.Bytes())
}
