package page

import "path"

// contentType returns a file's Content-Type. It does not ask package mime, which reads the system's table of file types. On Windows
// that is the registry, where other programs leave wrong entries, and browsers refuse a style sheet or a script of the wrong type.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".css":
		return "text/css; charset=utf-8"
	case ".html":
		return "text/html; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".json":
		return "application/json"
	case ".png":
		return "image/png"
	case ".svg":
		return "image/svg+xml"
	case ".woff2":
		return "font/woff2"
	default: // the libraries' licenses
		return "text/plain; charset=utf-8"
	}
}
