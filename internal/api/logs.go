package api

import "time"

// The default and the largest number of entries in a Log.
const (
	DefaultLogEntries = 100
	MaxLogEntries     = 10_000
)

// Log is the response of GET /api/v1/nodes/{node}/logs.
type Log struct {
	Entries []LogEntry `json:"entries"` // oldest first
	Cursor  string     `json:"cursor"`  // pass it as ?after to get only newer entries
	Skipped bool       `json:"skipped"` // entries between ?after and these may be missing
}

// LogEntry is one record of a node's log.
type LogEntry struct {
	Time    time.Time `json:"time"`
	Level   string    `json:"level"` // INFO, WARN or ERROR
	Message string    `json:"message"`
	Details string    `json:"details"` // key=value pairs
}
