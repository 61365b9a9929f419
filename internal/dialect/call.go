package dialect

// Call is a tool call, or a piece of one. Its byte slices are parts of the record.
type Call struct {
	Index     int    // is the same in all pieces of a call. Some engines give all calls the same one.
	ID, Name  []byte // escaped; as a rule only the first piece has them
	Arguments []byte // the next piece of a JSON text, escaped
	Object    []byte // all arguments as raw JSON, in the forms that do not put them into a string
	Last      bool   // no piece follows. The arguments may still be incomplete.
}

// readFunction reads a function with its name and arguments, as Ollama and OpenAI write it.
func (c *Call) readFunction(function []byte) {
	for key, v := range members(function) {
		switch string(key) {
		case "name":
			c.Name = inside(v)
		case "arguments":
			if c.Arguments = inside(v); c.Arguments == nil && !isNull(v) {
				c.Object = v
			}
		}
	}
}

// readCall reads an element of tool_calls. If it has no index, its position in the list is used.
func readCall(raw []byte, position int) Call {
	c := Call{Index: position}
	for key, v := range members(raw) {
		switch string(key) {
		case "index":
			if !isNull(v) {
				c.Index = whole(v)
			}
		case "id":
			c.ID = inside(v)
		case "function":
			c.readFunction(v)
		}
	}
	return c
}

// maxCalls bounds the calls that one Event lists. It is one more than a response may have, so that a reader sees the excess.
const maxCalls = maxMembers + 1

// addCall adds a call to the Event of the current record.
func (t *Tracker) addCall(ev *Event, c Call) {
	if len(ev.Calls) < maxCalls {
		t.calls = append(t.calls[:len(ev.Calls)], c)
		ev.Calls = t.calls
	}
	ev.Tool = true
}

// arguments follows the arguments of a tool call: JSON inside a JSON string, which may come in pieces. The call is complete
// when its object is closed.
type arguments struct {
	depth    int
	str, esc bool
}

// piece reads the next piece, and tells whether it closes the object.
func (a *arguments) piece(s []byte) (done bool) {
	for len(s) > 0 {
		u := nextUnit(s)
		s = s[u.size:]
		switch c := u.bytes[0]; {
		case u.n > 1:
			a.esc = false
		case a.esc:
			a.esc = false
		case a.str && c == '\\':
			a.esc = true
		case c == '"':
			a.str = !a.str
		case a.str:
		case c == '{' || c == '[':
			a.depth++
		case c == '}' || c == ']':
			a.depth--
			done = done || a.depth == 0
		}
	}
	return done
}
