package dialect

import (
	"bytes"
	"slices"
)

// Aggregator collects the records of a stream into the body that the engine would send to a non-streaming request. For the Responses
// API, it builds the body that Ollama would send.
type Aggregator struct {
	collector      recordCollector
	form           Form
	authored       bool // the records were written by a Tracker, not by an engine
	text, thinking []byte
	more           int // about how many other bytes are held
}

// Add collects a record, which a Tracker read as ev. It leaves out errors and garbage.
func (f *Aggregator) Add(rec []byte, ev Event) {
	if ev.Failed || ev.Garbage || space(rec, 0) == len(rec) {
		return
	}
	f.text = append(f.text, ev.Text...)
	f.thinking = append(f.thinking, ev.Thinking...)
	if ev.Tool || len(rec) > largeRecord {
		f.more += len(rec) - len(ev.Text) - len(ev.Thinking)
	} else {
		f.more += len(ev.Logprobs)
	}
	if e := f.form.unframe(rec); e.some {
		f.collector.add(e.data, ev)
	}
}

const (
	// largeRecord is the length above which a record counts toward Size in full, because the Aggregator may keep parts of it.
	largeRecord = 16 << 10
	// maxMembers limits the members of one object, and the number of tool calls, because both are searched linearly.
	maxMembers = 256
)

// Size returns about how many bytes the body has so far.
func (f *Aggregator) Size() int { return len(f.text) + len(f.thinking) + f.more }

// AppendBody appends the body. It may be called once, and appends nothing if nothing was added.
func (f *Aggregator) AppendBody(b []byte) []byte { return f.collector.appendBody(b) }

// endLine appends the newline at the end of Ollama's bodies on /v1 routes.
func endLine(b []byte, ollama bool) []byte {
	if ollama {
		b = append(b, '\n')
	}
	return b
}

// concat appends the elements of a raw JSON array to those of another.
func concat(to, from []byte) []byte {
	for v := range elements(from) {
		if len(to) > 0 {
			to = append(to, ',')
		}
		to = append(to, v...)
	}
	return to
}

// appendList appends a member that is an array, unless it is empty.
func appendList(b []byte, key string, elements []byte) []byte {
	if len(elements) == 0 {
		return b
	}
	return append(append(append(appendMember(b, key, nil), '['), elements...), ']')
}

// separated appends a comma to an open array, if it has elements.
func separated(b []byte) []byte {
	if b[len(b)-1] != '[' {
		b = append(b, ',')
	}
	return b
}

// memberList is a JSON object that is merged from several others. Members stay in the order in which they first appeared.
type memberList []memberOf

type memberOf struct {
	key   string
	value []byte // raw
}

func (l memberList) find(key string) int {
	for i := range l {
		if l[i].key == key {
			return i
		}
	}
	return -1
}

func (l memberList) has(key string) bool { return l.find(key) >= 0 }

// get returns a member's value, nil if there is none.
func (l memberList) get(key string) []byte {
	if i := l.find(key); i >= 0 {
		return l[i].value
	}
	return nil
}

// set sets a member to a copy of the value. It leaves out members beyond maxMembers.
func (l *memberList) set(key, value []byte) {
	for i := range *l {
		if m := &(*l)[i]; m.key == string(key) {
			m.value = append(m.value[:0], value...)
			return
		}
	}
	if len(*l) < maxMembers {
		*l = append(*l, memberOf{string(key), bytes.Clone(value)})
	}
}

// update is like set, but null and "" do not overwrite an existing value.
func (l *memberList) update(key, value []byte) {
	if (!isNull(value) && string(value) != `""`) || l.get(string(key)) == nil {
		l.set(key, value)
	}
}

// put is like set, but stores the value without copying it.
func (l *memberList) put(key string, value []byte) {
	if i := l.find(key); i >= 0 {
		(*l)[i].value = value
	} else {
		*l = append(*l, memberOf{key, value})
	}
}

func (l *memberList) drop(key string) {
	*l = slices.DeleteFunc(*l, func(m memberOf) bool { return m.key == key })
}

// merge sets the members of an object.
func (l *memberList) merge(object []byte) {
	for key, v := range members(object) {
		l.set(key, v)
	}
}

// append appends the object.
func (l memberList) append(b []byte) []byte {
	b = append(b, '{')
	for _, m := range l {
		b = appendMember(b, m.key, m.value)
	}
	return append(b, '}')
}
