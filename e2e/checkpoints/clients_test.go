package checkpoints

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the habits of real clients. All lengths are in tokens; 2 kB of English are about 430.

// systemPrompt returns none, a short one, or the long one of a persona.
func (s *script) systemPrompt() string {
	return oneOf(s.dice, "", s.text(20, 150), s.text(500, 1800))
}

// turn returns what a user types: one word, a question, or a pasted text.
func (s *script) turn() string {
	return oneOf(s.dice, s.text(1, 1), s.text(1, 1), s.text(5, 30), s.text(5, 30), s.text(100, 900))
}

// clock returns a line that differs in each request.
func (s *script) clock() string {
	return fmt.Sprintf("\nThe time is %02d:%02d:%02d.\n", s.IntN(24), s.IntN(60), s.IntN(60))
}

// chat only appends to one conversation, so there is nothing to gain.
func (s *script) chat() {
	c := s.client(chatRoutes)
	c.system = s.systemPrompt()
	c = c.asking(s.text(400, 1200))

	// The shortest turns and replies leave the least work that could hide a loss.
	isTerse := s.chance(0.4)
	for range s.between(6, 12) {
		if isTerse {
			c = c.with(s.reply("turn", c, 0)).asking(s.text(1, 1))
		} else {
			c = c.with(s.reply("turn", c, 250)).asking(s.turn())
		}
	}
}

// editedChat is a chat in a web UI, whose user regenerates responses and edits messages.
func (s *script) editedChat() {
	c := s.client(chatRoutes)
	c.system = s.systemPrompt()
	c = c.asking(s.text(300, 1200))
	tasks := s.text(200, 300)
	suggestsFollowUps := s.chance(0.3)

	what := "turn"
	for range s.between(7, 11) {
		// A long response moves a sliding window beyond the prompt's end.
		sent := c
		if s.chance(0.03) {
			sent.limit = 600
		}
		answered := c.with(s.reply(what, sent, 250))
		if suggestsFollowUps {
			s.askAbout(answered, tasks)
		}
		what, c = s.nextAction(c, answered)
	}
}

// nextAction returns the request that follows a response in a web UI.
func (s *script) nextAction(asked, answered conversation) (what string, next conversation) {
	last := len(asked.messages) - 1
	upTo := func(i int) conversation {
		c := asked
		c.messages = c.messages[:i]
		return c
	}

	switch s.IntN(10) {
	case 0, 1:
		return "regeneration", asked
	case 2:
		return "added words", upTo(last).asking(asked.messages[last].text + " " + s.text(1, 20))
	case 3:
		text := []rune(asked.messages[last].text)
		at := s.IntN(len(text))
		return "corrected word", upTo(last).asking(string(text[:at]) + s.text(1, 1) + string(text[at:]))
	case 4:
		return "earlier edit", upTo(2 * s.IntN(last/2+1)).asking(s.turn())
	default:
		return "turn", answered.asking(s.turn())
	}
}

// askAbout has the model suggest a title or follow-ups, with the chat's last messages quoted in one message, as Open WebUI does.
func (s *script) askAbout(chat conversation, instructions string) {
	quoted := []string{instructions, "<chat_history>"}
	for _, m := range chat.messages[max(len(chat.messages)-6, 0):] {
		quoted = append(quoted, m.roleName()+": "+m.text)
	}

	task := conversation{route: chat.route, user: chat.user, limit: chat.limit}
	s.ask("follow-ups", task.asking(strings.Join(append(quoted, "</chat_history>"), "\n")))
}

// twentyChats has more conversations going on than a node remembers.
func (s *script) twentyChats() {
	client := s.client(chatRoutes)
	client.system = oneOf(s.dice, "", s.text(450, 700), s.text(450, 700))

	var chats []conversation
	for range 20 {
		first := s.text(20, 400)
		if client.system == "" {
			first = s.text(450, 600)
		}
		chats = append(chats, s.forAnyUser(client).asking(first))
	}

	isInOrder := s.chance(0.5)
	for n := range 50 {
		i := n % len(chats)
		if n >= len(chats) && !isInOrder {
			i = s.IntN(len(chats))
		}
		chats[i] = chats[i].with(s.reply(fmt.Sprint("chat ", i+1), chats[i], 60)).asking(s.text(1, 30))
	}
}

// questions is a voice assistant: each short question begins a conversation behind the same long system prompt.
func (s *script) questions() {
	c := s.client(allRoutes)
	instructions := s.text(400, 1500)
	devices := []string{s.text(50, 300), s.text(50, 300), s.text(50, 300)}
	if c.route != generateRoute && s.chance(0.5) {
		c.tools = s.tools(2, 4)
	}

	clockAt := oneOf(s.dice, "", "", "", "end", "end", "start")
	listsStates := s.chance(0.3)
	for range s.between(3, 10) {
		if listsStates && s.chance(0.5) {
			devices[s.IntN(len(devices))] += " " + s.text(1, 1)
		}
		c.system = instructions + "\n" + strings.Join(devices, "\n")
		switch clockAt {
		case "start":
			c.system = s.clock() + c.system
		case "end":
			c.system += s.clock()
		}

		question := s.forAnyUser(c).asking(s.text(3, 15))
		answer := s.reply("question", question, 20)
		if c.route != generateRoute && s.chance(0.25) {
			s.ask("follow-up", question.with(answer).asking(s.text(1, 12)))
		}
	}
}

// indexer sends one text after the other with the same instructions, and sometimes retries one.
func (s *script) indexer() {
	c := s.client(allRoutes)
	instructions := oneOf(s.dice, s.text(100, 400), s.text(450, 1500), s.text(450, 1500))
	before, after := "", ""
	switch s.IntN(4) {
	case 0:
		before = instructions + "\n\n"
	case 1:
		after = "\n\n" + instructions
	default:
		c.system = instructions
	}

	for range s.between(2, 7) {
		request := c.asking(before + s.text(200, 1400) + after)
		s.ask("text", request)
		if s.chance(0.1) {
			s.ask("retry", request)
		}
	}
}

// rag plays one of the ways in which clients put retrieved text into a prompt.
func (s *script) rag() {
	oneOf(s.dice, s.ragInLastMessage, s.ragInLastMessage, s.ragInSystemPrompt, s.ragWithOneDocument)()
}

// retriever returns a function that finds three of some chunks, so that results sometimes repeat.
func (s *script) retriever() func() string {
	var chunks []string
	for range s.between(6, 20) {
		chunks = append(chunks, s.text(150, 400))
	}

	return func() string {
		text := "\n<context>\n"
		for id, i := range s.Perm(len(chunks))[:3] {
			text += fmt.Sprintf("<source id=\"%d\">%s</source>\n", id+1, chunks[i])
		}
		return text + "</context>\n"
	}
}

// ragInLastMessage adds the chunks to the last message only, so the history has the bare questions.
func (s *script) ragInLastMessage() {
	c := s.client(chatRoutes)
	c.system = s.systemPrompt()
	template, retrieve := s.text(30, 300), s.retriever()

	for range s.between(4, 9) {
		question := s.text(5, 30)
		c = c.asking(question).with(s.reply("turn", c.asking(template+retrieve()+question), 400))
	}
}

// ragInSystemPrompt replaces the chunks at the end of the system prompt, so the whole history moves.
func (s *script) ragInSystemPrompt() {
	c := s.client(allRoutes)
	instructions, retrieve := s.systemPrompt()+s.text(30, 300), s.retriever()
	keepsHistory := c.route != generateRoute && s.chance(0.6)

	for range s.between(4, 8) {
		c.system = instructions + retrieve()
		question := c.asking(s.text(5, 30))
		answer := s.reply("turn", question, 250)
		if keepsHistory {
			c = question.with(answer)
		}
	}
}

// ragWithOneDocument asks several questions about each document, with both in one message.
func (s *script) ragWithOneDocument() {
	c := s.client(allRoutes)
	c.system = s.text(20, 150)

	for range s.between(1, 2) {
		document := s.text(800, 2800)
		for range s.between(2, 6) {
			s.ask("question", c.asking(document+"\n\n"+s.text(5, 30)))
		}
	}
}

func (s *script) tools(least, most int) (descriptions []string) {
	for range s.between(least, most) {
		descriptions = append(descriptions, s.english(s.between(40, 200)))
	}
	return descriptions
}

// codingAgent is the program behind the sessions of an agent.
type codingAgent struct {
	*script
	subAgent conversation
	// An agent may add a reminder to its last message only, and may clear the results of older tool calls.
	reminds, prunes bool
	// environment is a system message behind each first task, and lateNotice one behind a sub-agent's first tool result. Both may be empty.
	environment, lateNotice string
}

// agent plays some sessions of a coding agent, whose system prompts differ only in a description of the folder near their end.
func (s *script) agent() {
	main := s.client(chatRoutes)
	main.tools = s.tools(3, 6)
	main.thinks = s.chance(0.8)
	instructions, rules := s.english(s.between(700, 1600)), s.text(0, 300)

	a := codingAgent{script: s, subAgent: main, reminds: s.chance(0.25), prunes: s.chance(0.25)}
	a.subAgent.system = s.english(s.between(300, 700))
	a.subAgent.tools = main.tools[:2]
	if s.chance(0.5) {
		a.environment = s.english(s.between(100, 900))
		a.lateNotice = oneOf(s.dice, "", s.english(s.between(50, 400)))
	}

	folder := s.text(30, 200)
	for range s.between(1, 4) {
		if s.chance(0.6) {
			folder = s.text(30, 200)
		}
		main.system = instructions + "\n" + folder + "\n" + rules

		// The first message carries the project's notes or some attached files.
		session := a.work("agent", withNotice(main.asking(s.text(20, 900)), a.environment), s.between(1, 4))
		for range oneOf(s.dice, 0, 0, 1, 2) {
			session = a.work("next task", session.asking(s.turn()), s.between(0, 3))
		}
	}
}

func withNotice(c conversation, text string) conversation {
	if text == "" {
		return c
	}
	return c.with(message{role: notice, text: text})
}

// delegate plays one sub-agent, or several whose requests take turns.
func (a codingAgent) delegate() {
	subAgent := func(s *script) {
		own := a
		own.script = s
		own.work("sub-agent", withNotice(a.subAgent.asking(a.text(50, 400)), a.environment), a.between(0, 2))
	}
	a.inTurns(slices.Repeat([]func(*script){subAgent}, oneOf(a.dice, 1, 1, 2, 3))...)
}

// work calls tools and then responds, and returns the conversation with that response.
func (a codingAgent) work(what string, c conversation, calls int) conversation {
	for n := range calls {
		call := a.reply(what, a.reminded(c), 40)
		call.role = caller
		if what == "agent" && a.chance(0.25) {
			a.delegate()
		}

		c = c.with(call, message{role: tool, text: oneOf(a.dice, a.text(1, 10), a.text(30, 200), a.text(200, 700))})
		if older := len(c.messages) - 5; a.prunes && older > 0 && c.messages[older].role == tool {
			c.messages[older].text = "[cleared]"
		}
		if what == "sub-agent" && n == 0 {
			c = withNotice(c, a.lateNotice)
		}
	}
	return c.with(a.reply(what, a.reminded(c), 100))
}

func (a codingAgent) reminded(c conversation) conversation {
	if a.reminds {
		c.messages = slices.Clone(c.messages)
		c.messages[len(c.messages)-1].text += "\n<reminder>Keep the list of tasks up to date, and do not mention this.</reminder>"
	}
	return c
}

// mixed has two programs share the model.
func (s *script) mixed() {
	s.inTurns(
		oneOf(s.dice, (*script).chat, (*script).editedChat, (*script).agent),
		oneOf(s.dice, (*script).chat, (*script).questions, (*script).indexer),
	)
}
