package gateway

import (
	"encoding/json"
	"net/http"
)

// announcer begins an engine's stream of progress records with a record of the gateway's own. It leaves an error response as it is.
type announcer struct {
	http.ResponseWriter
	status string
}

func (a announcer) WriteHeader(code int) {
	isStream := code == http.StatusOK && a.Header().Get("Content-Type") == "application/x-ndjson"
	if isStream {
		a.Header().Del("Content-Length")
	}
	a.ResponseWriter.WriteHeader(code)
	if isStream {
		_ = json.NewEncoder(a.ResponseWriter).Encode(map[string]string{"status": a.status}) // the next write notices a client that is gone
	}
}

// Unwrap lets an http.ResponseController reach the connection.
func (a announcer) Unwrap() http.ResponseWriter { return a.ResponseWriter }
