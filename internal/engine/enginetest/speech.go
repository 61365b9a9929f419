package enginetest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/ollama/ollama/api"
)

const (
	thinkLength = 8  // tokens that a thinking model thinks
	callAfter   = 4  // tokens of text before a tool is called
	mostEqual   = 31 // tokens of a response that repeats itself
)

// words are the tokens: each is a space and a word. Some have characters that JSON escapes, or several bytes each.
var words = func() []string {
	all := strings.Fields(`the a of to and in that is was for it with as on be at by this had not
		are but from or have an they which one you were her all she there would their we him been
		has when who will more no if out so said what up its about into than them can only other
		new some could time these two may then do first any my now such like our over man me even
		most made after also did many before must through back years where much your way well down
		should because each just those people how too little state good very make world still own
		see men work long get here between both life being under never day same another know while
		last might us great old year off come since against go came right used take three
		café naïve Größe Łódź 日本 мир ελιά 🦙 "quoted" <b>bold</b> a&b it's C:\dir 50% x=1, yes! (no) end.`)
	for i := range all {
		all[i] = " " + all[i]
	}
	return all
}()

// textHash is the whole model: FNV-1a over all text so far.
type textHash uint64

func (h *textHash) add(text string) {
	for i := range len(text) {
		*h = (*h ^ textHash(text[i])) * 1099511628211
	}
}

// word chooses the next token.
func (h textHash) word() string {
	n := rand.NewPCG(uint64(h), 1).Uint64() // the low bits of the hash repeat too soon
	return words[n%uint64(len(words))]
}

// tokens returns how many tokens a text has. One begins with the text, and one at each white space.
func tokens(text string) int {
	n := strings.Count(text, " ") + strings.Count(text, "\n")
	if text != "" && text[0] != ' ' && text[0] != '\n' {
		n++
	}
	return n
}

// speech makes a response, a token at a time. Each token follows from a hash of all text before it.
type speech struct {
	hash     textHash
	spoken   int    // tokens so far
	limit    int    // tokens of the whole response
	reason   string // why the response ends there
	thoughts int    // tokens at the beginning that are thinking
	resumed  bool   // the prompt ends in the middle of the thinking, which Ollama's parser then takes for text
	tool     string // to be called; "" for none
	callAt   int    // tokens of text before the call
	object   bool   // the response is a JSON object
	members  int    // of the object, that the prompt has already
	closesAt int    // tokens after which the object ends, if the model writes on; otherwise 0
	same     string // the only token of a model that repeats itself
}

// newSpeech begins what the model says after a text.
func (s *Server) newSpeech(m Model, req *request, text string) *speech {
	sp := &speech{limit: s.cfg.Length, reason: "stop", object: len(req.Format) > len("null")}
	sp.hash.add(fmt.Sprint(s.cfg.Seed, m.Digest))
	if s.cfg.Sampling && req.Options.Temperature > 0 {
		seed := rand.Float64()
		if given := req.Options.Seed; given != nil && *given >= 0 {
			seed = *given
		}
		sp.hash.add(fmt.Sprint(" ", seed))
	}

	begun := "" // what the assistant has said already
	if i := strings.LastIndex(text, turnAssistant); i >= 0 {
		begun = text[i+len(turnAssistant):]
	}
	if i := strings.Index(begun, `{"k0":`); i >= 0 && s.cfg.ContinuesJSON {
		sp.hash.add(strings.TrimSuffix(text, begun[i:]))
		sp.skipMembers(strings.Count(begun[i:], " "))
	} else {
		sp.hash.add(text)
	}
	sp.limit -= strings.Count(begun, " ")
	if sp.members > 0 && s.cfg.Afterword > 0 {
		sp.closesAt = sp.limit
		sp.limit += s.cfg.Afterword
	}
	if n := req.Options.NumPredict; n != nil && *n >= 0 {
		sp.limit, sp.reason = int(*n), "length"
	}
	if m.Thinking && !req.Raw && begun == "" && (req.Think == nil || req.Think.Bool()) {
		sp.thoughts = s.cfg.Thoughts
	}
	grammarStartsAtOnce := sp.object && s.cfg.Version == ollamaVersion
	if strings.HasPrefix(begun, thinkOpen) && !strings.Contains(begun, thinkClose) && !grammarStartsAtOnce {
		sp.resumed = true
		sp.thoughts = max(s.cfg.Thoughts-strings.Count(begun, " "), 0)
	}
	n, said := len(req.Messages), ""
	if n > 0 && begun != "" {
		n, said = n-1, req.Messages[n-1].Content
	}
	if m.Tools && n > 0 && len(req.Tools) > 0 {
		if last := req.Messages[n-1]; last.Role == "user" && strings.Contains(last.Content, "CALL") {
			sp.tool, sp.callAt = req.Tools[0].Function.Name, callAfter-tokens(said)
		}
	}
	if strings.Contains(text, "REPEAT") {
		sp.same, sp.limit = sp.hash.word(), min(sp.limit, mostEqual)
	}
	if s.hasFault(FaultRepeat) || s.hasFault(FaultRepeatUntilLoad) {
		sp.same = "G"
		sp.limit = min(sp.limit, mostEqual)
	}
	return sp
}

// skipMembers makes the speech go on after the first members of its JSON object.
func (sp *speech) skipMembers(n int) {
	sp.object, sp.members = true, n
	for range n {
		sp.hash.add(sp.hash.word())
	}
}

// next makes the next token. It returns the message that Ollama's parser makes of the token, and the text that the model wrote.
func (sp *speech) next() (said api.Message, text string) {
	switch {
	case sp.spoken == sp.thoughts && (sp.thoughts > 0 || sp.resumed):
		text = thinkClose
	case sp.spoken == 0 && sp.thoughts > 0 && !sp.resumed:
		text = thinkOpen
	}
	sp.hash.add(text)
	word := cmp.Or(sp.same, sp.hash.word())
	sp.hash.add(word)
	said.Role = "assistant"
	switch n := sp.spoken - sp.thoughts; {
	case n < 0:
		said.Thinking = word
	case sp.tool != "" && n == sp.callAt:
		call := api.ToolCall{
			ID:       fmt.Sprintf("call_%08x", rand.Uint32()),
			Function: api.ToolCallFunction{Name: sp.tool, Arguments: api.NewToolCallFunctionArguments()},
		}
		call.Function.Arguments.Set("word", word)
		said.ToolCalls = []api.ToolCall{call}
		sp.limit, sp.reason = sp.spoken+1, "stop"
	case sp.object:
		n += sp.members
		said.Content = fmt.Sprintf(`%c"k%d":%s`, "{,"[min(n, 1)], n, marshal(word))
		if sp.spoken == cmp.Or(sp.closesAt, sp.limit)-1 {
			said.Content += "}"
			sp.object = false
		}
	case n == 0 && sp.thoughts > 0 && !sp.resumed:
		said.Content = strings.TrimPrefix(word, " ") // as Ollama's parsers do after the thinking
	default:
		said.Content = word
	}
	if sp.resumed {
		said.Content = text + said.Thinking + said.Content
		said.Thinking = ""
	}
	sp.spoken++
	return said, text + word
}
