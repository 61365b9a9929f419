package page

import (
	"io/fs"
	"mime"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
)

// On Windows, any program can change Go's table of file types through the registry.
func TestAFileKeepsItsContentTypeWhateverTheSystemSays(t *testing.T) {
	wanted := map[string]string{
		"":       "text/plain; charset=utf-8",
		".css":   "text/css; charset=utf-8",
		".html":  "text/html; charset=utf-8",
		".js":    "text/javascript; charset=utf-8",
		".json":  "application/json",
		".png":   "image/png",
		".svg":   "image/svg+xml",
		".woff2": "font/woff2",

		".LICENSE": "text/plain; charset=utf-8",
	}
	for ext := range wanted {
		if ext == "" {
			continue // the table takes no empty extension
		}
		if err := mime.AddExtensionType(ext, "application/x-wrong"); err != nil {
			t.Fatal(err)
		}
	}

	err := fs.WalkDir(files, "files", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		want, isKnown := wanted[path.Ext(file)]
		if !isKnown {
			t.Errorf("%s has a new extension: add it to contentType and to this test", file)
			return nil
		}

		for _, encoding := range []string{"identity", "gzip"} {
			r, w := httptest.NewRequest(http.MethodGet, Root+strings.TrimPrefix(file, "files/"), nil), httptest.NewRecorder()
			r.Header.Set("Accept-Encoding", encoding)
			Handler(func() []string { return nil }).ServeHTTP(w, r)
			if got := w.Header().Get("Content-Type"); got != want {
				t.Errorf("%s with %s: got the type %q, want %q", file, encoding, got, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
