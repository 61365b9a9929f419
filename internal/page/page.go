// Package page serves the web page of a node: plain files without a build step, embedded in the program.
//
// The files contain no data. The page gets its data from /api/v1, with the rights of the person who is signed in. Start reading at files/app.js, then
// feed.js.
package page

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed files
var files embed.FS

// Root is the path of the page.
const Root = "/ui/"

// Handler serves the page. machines returns the addresses of the cluster's APIs as HOST:PORT. If the page's own machine fails, the page uses another one.
func Handler(machines func() []string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, Root)
		switch name {
		case "":
			name = "index.html"
		case "invite":
			name = "invite.html"
		}
		data, err := fs.ReadFile(files, path.Join("files", name))
		if err != nil {
			http.NotFound(w, r)
			return
		}
		h := w.Header()
		data = pack(h, r, name, data)
		sum := sha256.Sum256(data)
		tag := `"` + base64.RawURLEncoding.EncodeToString(sum[:12]) + `"`
		h.Set("Content-Security-Policy", policy(machines()))
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-cache") // browsers must check for a new version
		h.Set("ETag", tag)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(data))
	})
}

// policy returns a Content-Security-Policy that lets the page use only its own files and the machines of the cluster.
func policy(machines []string) string {
	connect := "connect-src 'self'"
	for _, m := range machines {
		connect += " http://" + m + " https://" + m + " ws://" + m + " wss://" + m
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; " + connect + "; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
}
