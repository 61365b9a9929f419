package report

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/logfile"
)

// Log returns the last entries of a data directory's log that follow a cursor. It skips damaged and half-written lines.
func Log(dataDir, after string, limit int) api.Log {
	// The log is read backwards. Until the cursor is found, some entries after it may have been skipped.
	log := api.Log{Entries: []api.LogEntry{}, Cursor: after, Skipped: after != ""}
	lines := strings.Split(logfile.Whole(dataDir), "\n")
	for _, line := range slices.Backward(lines) {
		entry, ok := parseEntry(line)
		if !ok {
			continue
		}

		cursor := cursorOf(line)
		if cursor == after {
			log.Skipped = false
			break
		}
		if len(log.Entries) >= limit {
			break
		}

		if len(log.Entries) == 0 {
			log.Cursor = cursor
		}
		log.Entries = append(log.Entries, entry)
	}

	slices.Reverse(log.Entries)
	return log
}

// cursorOf identifies a record by a hash of its content. An offset would break when the log is rotated, and a timestamp when the clock is
// set back.
func cursorOf(line string) string {
	sum := sha256.Sum256([]byte(line))
	return hex.EncodeToString(sum[:8])
}

// parseEntry parses a line of the log. It keeps the attributes in order, including those that repeat the name of a standard field.
func parseEntry(line string) (entry api.LogEntry, ok bool) {
	if !gjson.Valid(line) {
		return entry, false
	}

	var details []string
	for key, value := range gjson.Parse(line).ForEach {
		switch {
		case key.Str == "time" && entry.Time.IsZero():
			entry.Time = value.Time()
		case key.Str == "level" && entry.Level == "":
			entry.Level = value.Str
		case key.Str == "msg" && entry.Message == "":
			entry.Message = value.Str
		case strings.ContainsAny(value.String(), " =\"\n\t"):
			details = append(details, key.Str+"="+strconv.Quote(value.String()))
		default:
			details = append(details, key.Str+"="+value.String())
		}
	}

	entry.Details = strings.Join(details, " ")
	return entry, !entry.Time.IsZero()
}
