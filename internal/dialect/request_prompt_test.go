package dialect

import "testing"

func TestATextWithASourceIsNoImage(t *testing.T) {
	for part, want := range map[string]int{
		`{"type":"search_result","source":"https://example.com/image","content":[]}`: 0,
		`{"type":"document","source":{"type":"text","data":"an image"}}`:             0,
		`{"type":"document","source":{"type":"content","content":"an image"}}`:       0,
		`{"type":"image","source":{"type":"base64","data":"AAAA"}}`:                  1,
	} {
		if got, _ := imagesIn([]byte(`[{"content":[{"type":"tool_result","content":[` + part + `]}]}]`)); got != want {
			t.Errorf("%s counts as %d images, want %d", part, got, want)
		}
	}
}
