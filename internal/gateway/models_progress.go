package gateway

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"
)

// announcer is a ResponseWriter that puts progress records of the gateway's own around an engine's stream of such records. Once it has
// sent one, it is too late for an error status. An error's body then becomes the last record, as with Ollama alone.
type announcer struct {
	http.ResponseWriter
	status   string // announced before the engine's first record; may be ""
	hasBegun bool
	// holdsSuccess says that the engine's last record is held back, because a warning must come before it.
	holdsSuccess bool
}

const successRecord = `{"status":"success"}` + "\n"

func (a *announcer) Write(records []byte) (int, error) {
	rest, endsWithSuccess := bytes.CutSuffix(records, []byte(successRecord))
	a.holdsSuccess = a.holdsSuccess || endsWithSuccess
	if _, err := a.ResponseWriter.Write(rest); err != nil {
		return 0, err
	}
	return len(records), nil
}

// finish ends a stream that has succeeded, with the text of warning unless that is "". As in a pull, the last record repeats it.
func (a *announcer) finish(warning func() string) {
	if !a.holdsSuccess {
		return
	}

	// A write fails only if the client is gone.
	records := json.NewEncoder(a.ResponseWriter)
	last := map[string]string{"status": "success"}
	if text := warning(); text != "" {
		last["warning"] = text
		_ = records.Encode(map[string]string{"status": "warning: " + text, "warning": text})
	}
	_ = records.Encode(last)
}

// report sends a progress record before an engine has got the request.
func (a *announcer) report(record []byte) error {
	// Only the engine's last record may report success.
	if gjson.GetBytes(record, "status").Str == "success" {
		return nil
	}

	if !a.hasBegun {
		a.Header().Set("Content-Type", "application/x-ndjson")
		a.WriteHeader(http.StatusOK)
	}
	if _, err := a.Write(slices.Concat(record, []byte("\n"))); err != nil {
		return err
	}
	return http.NewResponseController(a.ResponseWriter).Flush()
}

func (a *announcer) WriteHeader(code int) {
	isStream := code == http.StatusOK && a.Header().Get("Content-Type") == "application/x-ndjson"
	if isStream {
		a.Header().Del("Content-Length")
	}

	if !a.hasBegun {
		a.hasBegun = true
		a.ResponseWriter.WriteHeader(code)
	}

	if isStream && a.status != "" {
		// If the client is gone, the next write notices that.
		_ = json.NewEncoder(a.ResponseWriter).Encode(map[string]string{"status": a.status})
	}
}

// Unwrap lets an http.ResponseController reach the connection.
func (a *announcer) Unwrap() http.ResponseWriter { return a.ResponseWriter }
