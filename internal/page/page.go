// Package page serves the web UI of a node: plain files without a build step, embedded in the program.
//
// The files contain no data except the nodes' addresses. The UI gets its data from /api/v1, with the permissions of the user who is
// signed in. Start reading at files/app.js, then feed.js.
package page

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"html"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed files
var files embed.FS

// Root is the path of the web UI.
const Root = "/ui/"

// policyFrame is an empty document that an open UI loads in a frame. It comes with a fresh Content-Security-Policy, which also allows
// the nodes that have appeared since the UI was loaded. See files/reach.js.
const policyFrame = "nodes.html"

// Handler serves the web UI. nodes returns the addresses of the cluster's APIs as HOST:PORT, to which the UI may fail over.
func Handler(nodes func() []string) http.Handler {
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
		addrs := nodes()
		isDocument := path.Ext(name) == ".html"
		if isDocument {
			data = listNodes(data, addrs)
		}
		data = compress(h, r, name, data)

		h.Set("Content-Type", contentType(name))
		h.Set("Content-Security-Policy", policy(name, addrs))
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")

		// Browsers may keep a file, but must check for a new version each time. A document is small, and describes the node that
		// serves it, so it is always sent whole.
		h.Set("Cache-Control", "no-cache")
		if !isDocument {
			sum := sha256.Sum256(data)
			h.Set("ETag", `"`+base64.RawURLEncoding.EncodeToString(sum[:12])+`"`)
		}
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(data))
	})
}

// listNodes tells a document's scripts which nodes its Content-Security-Policy allows, because they cannot read the header.
func listNodes(document []byte, addrs []string) []byte {
	const meta = `<meta name="nodes" content="`
	return bytes.Replace(document, []byte(meta), []byte(meta+html.EscapeString(strings.Join(addrs, " "))), 1)
}

// policy returns a file's Content-Security-Policy, which allows only the UI's own files and the nodes of the cluster.
func policy(name string, addrs []string) string {
	connect := "connect-src 'self'"
	for _, addr := range addrs {
		// A policy cannot name an IPv6 address, and browsers report one as an error.
		if strings.HasPrefix(addr, "[") {
			continue
		}
		connect += " http://" + addr + " https://" + addr + " ws://" + addr + " wss://" + addr
	}

	ancestors := "'none'"
	if name == policyFrame {
		ancestors = "'self'"
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; frame-src 'self'; " +
		"manifest-src 'self'; " +
		connect + "; base-uri 'none'; form-action 'none'; frame-ancestors " + ancestors
}
