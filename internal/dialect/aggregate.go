package dialect

import (
	"bytes"
	"slices"
)

// Aggregator collects the records of a stream into the body that the engine would send to a
// non-streaming request. On /v1/messages and /v1/responses it takes only a translation's records,
// because an engine's own body there cannot be derived from its stream.
type Aggregator struct {
	collector      recordCollector
	form           Form
	translated     bool   // the records were written by a translation, not by an engine
	text, thinking []byte // escaped, as inside a JSON string
	otherBytes     int    // about how many bytes are held besides text and thinking
}

// Add collects a record, which a Tracker read as ev. It leaves out errors and garbage.
func (a *Aggregator) Add(rec []byte, ev Event) {
	if ev.Failed || ev.Garbage || skipSpace(rec, 0) == len(rec) {
		return
	}

	a.text = append(a.text, ev.Text...)
	a.thinking = append(a.thinking, ev.Thinking...)
	if ev.Tool || len(rec) > largeRecord {
		a.otherBytes += len(rec) - len(ev.Text) - len(ev.Thinking)
	} else {
		a.otherBytes += len(ev.Logprobs)
	}

	if e := a.form.unframe(rec); e.hasData {
		a.collector.add(e.data, ev)
	}
}

const (
	// largeRecord is the length above which a record counts toward Size in full, because the Aggregator may keep parts of it.
	largeRecord = 16 << 10
	// maxMembers limits the members of one object, and the number of tool calls, because both are searched linearly.
	maxMembers = 256
)

// Size returns about how many bytes the body has so far.
func (a *Aggregator) Size() int { return len(a.text) + len(a.thinking) + a.otherBytes }

// AppendBody appends the body. It may be called once, and appends nothing if nothing was added.
func (a *Aggregator) AppendBody(b []byte) []byte { return a.collector.appendBody(b) }

// appendElements appends the elements of the raw JSON array from to a comma-separated list without brackets.
func appendElements(to, from []byte) []byte {
	for v := range elements(from) {
		if len(to) > 0 {
			to = append(to, ',')
		}
		to = append(to, v...)
	}
	return to
}

// appendList appends a member whose value is an array of the comma-separated elements. Without elements it appends nothing.
func appendList(b []byte, key string, elements []byte) []byte {
	if len(elements) == 0 {
		return b
	}

	b = appendMember(b, key, nil)
	b = append(b, '[')
	b = append(b, elements...)
	return append(b, ']')
}

// appendComma appends a comma to an open array, if it has elements.
func appendComma(b []byte) []byte {
	if b[len(b)-1] != '[' {
		b = append(b, ',')
	}
	return b
}

// memberList is a JSON object that is merged from several others. Members stay in the order in which they first appeared.
type memberList []rawMember

type rawMember struct {
	key   string
	value []byte // raw
}

func (l memberList) find(key string) int {
	return slices.IndexFunc(l, func(m rawMember) bool { return m.key == key })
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
		*l = append(*l, rawMember{string(key), bytes.Clone(value)})
	}
}

// update is like set, but null and "" do not overwrite an existing value.
func (l *memberList) update(key, value []byte) {
	isBlank := isNull(value) || string(value) == `""`
	if !isBlank || l.get(string(key)) == nil {
		l.set(key, value)
	}
}

// put is like set, but stores the value without copying it.
func (l *memberList) put(key string, value []byte) {
	if i := l.find(key); i >= 0 {
		(*l)[i].value = value
	} else {
		*l = append(*l, rawMember{key, value})
	}
}

func (l *memberList) drop(key string) {
	*l = slices.DeleteFunc(*l, func(m rawMember) bool { return m.key == key })
}

// merge sets the members of an object.
func (l *memberList) merge(object []byte) {
	for key, v := range members(object) {
		l.set(key, v)
	}
}

// append appends the members to b as a JSON object.
func (l memberList) append(b []byte) []byte {
	b = append(b, '{')
	for _, m := range l {
		b = appendMember(b, m.key, m.value)
	}
	return append(b, '}')
}
