package api

import "encoding/json"

// Diagnostics is one node's part of a bug report. Its names and addresses are not masked yet.
type Diagnostics struct {
	Host       string          `json:"host"`    // the machine's host name
	Account    string          `json:"account"` // the operating system's user that runs the node
	Log        string          `json:"log"`     // lines of JSON
	Crash      string          `json:"crash,omitempty"`
	Goroutines string          `json:"goroutines,omitempty"`
	Hardware   json.RawMessage `json:"hardware,omitempty"` // missing if a driver hangs
}
