package dialect

import (
	"crypto/sha256"
	"slices"
)

// Calls identifies the complete tool calls of a response, in their order. An engine that takes the response over makes these calls again,
// because no prompt can end between two calls. The client must not get them twice, and the later calls only make sense after the same ones.
type Calls []callDigest

// callDigest is a hash of a call's name and arguments. It leaves out the id, which each engine draws anew. The zero value stands for a
// call that could not be read, and matches no other.
type callDigest [sha256.Size]byte

// digestOf returns the digest of a call. The name is escaped, and the arguments are JSON, which engines space and escape differently.
func digestOf(name, arguments []byte) callDigest {
	text := append(unescape(nil, name), 0)
	return sha256.Sum256(unescape(text, appendCompact(nil, arguments)))
}

// callLog collects the Calls of a response from its Events.
type callLog struct {
	whole   Calls
	pending callQueue
}

// follow notes the calls that an Event continues or completes.
func (l *callLog) follow(ev *Event) {
	if len(l.whole) > maxMembers {
		return
	}

	// The Responses API has further kinds of calls, which are not in ev.Calls. Each has either free text or an action.
	if ev.item != nil && len(ev.Calls) == 0 {
		arguments := slices.Concat(member(ev.item, "input"), member(ev.item, "action"))
		l.whole = append(l.whole, digestOf(escapedText(member(ev.item, "name")), arguments))
		return
	}

	for _, c := range ev.Calls {
		if l.pending.add(c) != nil {
			l.addUnreadable()
		}
	}
	if !ev.ToolDone {
		return
	}
	if l.pending.finish(false, l.add) != nil {
		l.addUnreadable()
	}
	l.pending = callQueue{names: l.pending.names}
}

func (l *callLog) add(c callPiece) {
	arguments := c.object
	if c.custom {
		arguments = member(c.object, "input")
	}
	l.whole = append(l.whole, digestOf(c.name, arguments))
}

func (l *callLog) addUnreadable() {
	l.whole = append(l.whole, callDigest{})
	l.pending = callQueue{names: l.pending.names}
}

// callMatcher compares the tool calls of another response with those that the client has.
type callMatcher struct {
	want Calls
	made callLog
}

// newCallMatcher returns a callMatcher. tools maps the other engine's names of tools to the client's, where the two differ.
func newCallMatcher(want Calls, tools map[string]ToolName) callMatcher {
	return callMatcher{want: want, made: callLog{pending: callQueue{names: tools}}}
}

// follow reads an Event of the other response, and reports whether the calls agree so far.
func (m *callMatcher) follow(ev *Event) (same bool) {
	m.made.follow(ev)
	n := min(len(m.want), len(m.made.whole))
	return slices.Equal(m.want[:n], m.made.whole[:n]) && !slices.Contains(m.want[:n], callDigest{})
}

// caughtUp reports whether the other response has made as many calls as the client has.
func (m *callMatcher) caughtUp() bool { return len(m.made.whole) >= len(m.want) }

// isAhead reports whether the other response has completed a call that the client lacks.
func (m *callMatcher) isAhead() bool { return len(m.made.whole) > len(m.want) }
