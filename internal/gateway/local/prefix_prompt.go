package local

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/checkpoint"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file describes a prompt to package checkpoint. It reads the request's body, alike in all API formats, so that the engine has to
// render only those few prompts that get a prefix.

const (
	// branchMarker shows where a place of the body is in the rendered prompt.
	branchMarker = "§8§branch§8§"
	// maxTexts limits the texts and responses of a prompt that is compared, because each takes memory however short it is.
	maxTexts = 8192
)

var hashSeed = maphash.MakeSeed()

// hashPrompt returns the call's prompt, or nil if it must not be compared with others.
func (v *visit) hashPrompt() *checkpoint.Prompt {
	owner, hasOwner := v.owner()
	isUnusual := v.Fields.Has(dialect.OwnTemplate) || v.Body.Len() > maxConverted || v.compacts()
	if !hasOwner || isUnusual {
		return nil
	}

	// The body has been read before, so it is valid. With these two fields, the model reads other text before the prompt.
	fields, _ := dialect.ReadRequest(v.Request.Path, v.text())
	if len(fields.Get("suffix").Inside()) > 0 || fields.Get("context").HasElements() {
		return nil
	}

	// Models with the same weights share the runner. They differ if their Modelfiles add text.
	prompt := &checkpoint.Prompt{Owner: owner, IsRaw: v.Fields.Has(dialect.RawPrompt)}
	tools := fields.Get("tools")
	lead := hashTools(tools)
	if v.held.OwnText > 0 {
		lead += maphash.String(hashSeed, v.held.Digest)
	}
	prompt.AddOpaque(lead, len(tools)+v.held.OwnText)

	addText := func(_ rawjson.Value, text string) { prompt.AddText([]byte(text)) }
	addMessage := func(m message) {
		switch m.author {
		case fromModel:
			prompt.AddResponse(len(m.Value))
		case fromUser:
			prompt.BeginTask()
		}
	}
	if isWhole := v.walkPrompt(&fields, addText, addMessage); !isWhole {
		return nil
	}
	return prompt
}

// hashTools covers what all API formats have in common, in any order.
func hashTools(tools rawjson.Value) (sum uint64) {
	tools.Strings(func(key rawjson.Escaped, value rawjson.Value) {
		if key.Is("name") || key.Is("description") {
			sum += maphash.String(hashSeed, value.Inside().String())
		}
	})
	return sum
}

// message is an entry of a request's list of messages.
type message struct {
	rawjson.Value
	author author
}

// messagesOf returns up to maxTexts+1 messages of a list, in the order in which the model reads them.
func (v *visit) messagesOf(list rawjson.Value) (messages []message) {
	for value := range list.Elements {
		if len(messages) > maxTexts {
			break
		}
		messages = append(messages, message{value, authorOf(value)})
	}

	systemFirst := func(a, b message) int { return cmp.Compare(min(a.author, fromUser), min(b.author, fromUser)) }
	if !slices.IsSortedFunc(messages, systemFirst) && v.details().gathersSystemMessages {
		slices.SortStableFunc(messages, systemFirst)
	}
	return messages
}

// walkPrompt passes each message of a prompt to onMessage, and then its texts to onText, unless it is the model's own. A text comes with its
// JSON string, and without the white space that templates trim. The walk stops after maxTexts, and then returns false.
func (v *visit) walkPrompt(fields *dialect.Request, onText func(value rawjson.Value, text string), onMessage func(message)) bool {
	pieces := 0
	hasRoom := func() bool {
		pieces++
		return pieces <= maxTexts
	}

	texts := func(part rawjson.Value) {
		part.Strings(func(key rawjson.Escaped, value rawjson.Value) {
			isText := key == nil || slices.ContainsFunc([]string{"content", "text", "output"}, key.Is)
			if !isText || !hasRoom() {
				return
			}
			if text := strings.TrimSpace(value.Inside().String()); text != "" {
				onText(value, text)
			}
		})
	}

	texts(fields.Get("system"))
	texts(fields.Get("instructions"))
	texts(fields.Get("prompt"))
	for _, name := range []string{"messages", "input"} {
		list := fields.Get(name)
		if list.IsString() {
			texts(list)
		}

		messages := v.messagesOf(list)
		if len(messages) > maxTexts {
			return false
		}
		for _, m := range messages {
			onMessage(m)
			if m.author == fromModel {
				pieces++
			} else {
				texts(m.Value)
			}
		}
	}
	return pieces <= maxTexts
}

// withMarkerAt returns the body with branchMarker at a place, or at the beginning of the character that it lies in.
func (v *visit) withMarkerAt(place checkpoint.Place) []byte {
	body := v.text()
	fields, _ := dialect.ReadRequest(v.Request.Path, body)

	marked := body
	number := -1
	mark := func(value rawjson.Value, trimmed string) {
		number++
		if number != place.Text {
			return
		}

		text := value.Inside().String()
		at := strings.Index(text, trimmed) + place.Offset
		for at > 0 && !utf8.RuneStart(text[at]) {
			at--
		}
		start := rawjson.Offset(body, value)
		marked = slices.Concat(body[:start], rawjson.Quote(text[:at]+branchMarker+text[at:]), body[start+len(value):])
	}

	v.walkPrompt(&fields, mark, func(message) {})
	return marked
}
