package parity

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
)

// style is a sentence that a text repeats, and its length in the scripted runner's tokens.
type style struct {
	name, sentence string
	tokens         int
}

var (
	prose  = style{"prose", " The road led over a hill, and on to a small town.", 14}
	styles = []style{
		prose, prose,
		{"Russian", " Дорога вела через холм в маленький город.", 42},
		{"Chinese", "道路越过山丘，通向一座小镇。🙂", 15},
		{"code", "\n\tif (n < 10 && ok) { print(\"a\\n\"); }", 28},
		{"markup", "<tr><td>1</td><td><b>2</b></td></tr>", 30},
		{"a log", "\n2026-01-05 10:42:17,381 id=90412 200", 35},
	}
)

// markers matches the words by which the test sees which parts of a request the model has read.
var markers = regexp.MustCompile(`QX[a-z]{5}`)

// pen writes the texts of one step. No two of its markers are equal, nor equal to those of another step.
type pen struct{ step, marked int }

func (p *pen) marker() string {
	p.marked++
	n, word := p.step*26*26*26+p.marked, " QX"
	for range 5 {
		word += string(rune('a' + n%26))
		n /= 26
	}
	return word + " "
}

// text returns about so many tokens, with a marker at each end and after every few sentences.
func (p *pen) text(s style, tokens int) string {
	var text strings.Builder
	for i := range max(tokens/s.tokens, 1) {
		if i%10 == 0 {
			text.WriteString(p.marker())
		}
		text.WriteString(s.sentence)
	}
	return strings.TrimSpace(text.String() + p.marker())
}

type role int

const (
	user role = iota
	assistant
	caller // the assistant, with the text as the argument of a tool call
	tool
)

// message is a part of a conversation in no particular API format.
type message struct {
	role          role
	text, thought string
	images        []string
}

// turnKind says what has most of a turn's tokens.
type turnKind string

const (
	question     turnKind = "a question"
	longResponse turnKind = "a follow-up to an answer"
	smallTalk    turnKind = "many tiny messages"
	toolCall     turnKind = "a tool call"
	toolResult   turnKind = "a tool's result"
	thumbnails   turnKind = "five small pictures"
	photo        turnKind = "a photo"
)

// turn continues a client's conversation, and sends it.
type turn struct {
	client          *client
	number          int
	kind            turnKind
	style           style
	tokens, thought int
}

func (t turn) String() string {
	return fmt.Sprintf("%s adds %s, %d tokens of %s, %d of reasoning", t.client, t.kind, t.tokens, t.style.name, t.thought)
}

func (t turn) play(d *day) {
	d.histories[t.client] = t.after(d.histories[t.client])
	d.converse(t.client)
}

// after returns a conversation with the model's last response and the turn's messages.
func (t turn) after(history []message) []message {
	p := &pen{step: t.number}
	short := func() string { return p.text(prose, 1) }
	long := func() string { return p.text(t.style, t.tokens) }
	thought := strings.Repeat(" Let me think.", t.thought/4) // without markers, because templates drop earlier reasoning

	opens := t.kind == question || t.kind == thumbnails || t.kind == photo
	switch {
	case len(history) == 0 && !opens:
		history = append(history, message{role: user, text: short()})
	case len(history) > 0 && opens:
		history = append(history, message{role: assistant, text: short(), thought: thought})
	}
	switch t.kind {
	case longResponse:
		return append(history, message{role: assistant, text: long(), thought: thought}, message{role: user, text: short()})
	case smallTalk:
		for range min(t.tokens/10, 12) {
			history = append(history, message{role: assistant, text: "Yes."}, message{role: user, text: strings.TrimSpace(p.marker())})
		}
		return history
	case toolCall:
		return append(history, message{role: caller, text: long(), thought: thought}, message{role: tool, text: short()})
	case toolResult:
		return append(history, message{role: caller, text: short(), thought: thought}, message{role: tool, text: long() + callWord(t.client.model)})
	case thumbnails:
		small := picture(100)
		return append(history, message{role: user, text: long(), images: []string{small, small, small, small, small}})
	case photo:
		return append(history, message{role: user, text: long(), images: []string{picture(30_000)}})
	}
	return append(history, message{role: user, text: long()})
}

// picture returns a file in base64 that begins like a PNG. The scripted runner counts its tokens by its size.
func picture(size int) string {
	return base64.StdEncoding.EncodeToString(append([]byte("\x89PNG\r\n\x1a\n"), make([]byte, size)...))
}

// regenerate sends a conversation again.
type regenerate struct{ client *client }

func (r regenerate) String() string { return fmt.Sprintf("%s sends its last request again", r.client) }

func (r regenerate) play(d *day) {
	if len(d.histories[r.client]) > 0 {
		d.converse(r.client)
	}
}
