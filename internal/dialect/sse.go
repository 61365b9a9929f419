package dialect

import "bytes"

// sse is a server-sent event.
type sse struct {
	event []byte
	data  []byte
	some  bool // the event has data
	bad   bool // a line is invalid
}

// parseSSE reads an event. It copies the data only if that has several lines, which is rare.
func parseSSE(rec []byte) (e sse) {
	for len(rec) > 0 {
		line := rec
		if n := bytes.IndexByte(rec, '\n'); n >= 0 {
			line, rec = rec[:n], rec[n+1:]
		} else {
			rec = nil
		}
		if n := len(line); n > 0 && line[n-1] == '\r' {
			line = line[:n-1]
		}
		if len(line) == 0 || line[0] == ':' { // a comment, which keeps the connection alive
			continue
		}
		field, value := line, line[len(line):]
		if n := bytes.IndexByte(line, ':'); n >= 0 {
			field, value = line[:n], line[n+1:]
		}
		if len(value) > 0 && value[0] == ' ' {
			value = value[1:]
		}
		switch string(field) {
		case "data":
			if e.some {
				e.data = append(append(bytes.Clone(e.data), '\n'), value...)
			} else {
				e.data, e.some = value, true
			}
		case "event":
			e.event = value
		case "id", "retry":
		default:
			e.bad = true
		}
	}
	return e
}

// openSSE appends the part of an event before its data.
func openSSE(b []byte, event string) []byte {
	if event != "" {
		b = append(append(append(b, "event: "...), event...), '\n')
	}
	return append(b, "data: "...)
}

func closeSSE(b []byte) []byte { return append(b, "\n\n"...) }
