//go:build linux

package main

import (
	"time"
)

// dayWorkload is something that a household does with Ollama.
type dayWorkload struct {
	name    string
	vramGiB int
	clients []func(*client) // run side by side
}

// dayModels has the shape of each model; see e2e/field/gpu/shapes.py.
var dayModels = map[string]string{"chat": "8b", "voice": "8b", "small": "1.5b", "embedder": "embedding"}

var dayWorkloads = []dayWorkload{
	{name: "a chat of ten turns with RAG, a title, tags and follow-ups", vramGiB: 8, clients: clients(webChat)},
	{name: "a chat of 7,000 tokens, and a 1.5B model after each turn", vramGiB: 8, clients: clients(documentChat)},
	{name: "an agent with four sub-agents", vramGiB: 12, clients: clients(leadAgent)},
	{name: "autocompletion with `keep_alive` and cancellations, beside a chat", vramGiB: 12, clients: clients(editor, plainChat)},
	{name: "a voice assistant with `keep_alive: -1` and `num_ctx`, and a chat with its model", vramGiB: 8, clients: clients(voiceAndChat("voice"))},
	{name: "that assistant, and a chat whose model does not fit beside it", vramGiB: 8, clients: clients(voiceAndChat("chat"))},
	{name: "a script with eight threads", vramGiB: 8, clients: clients(threadedScript)},
	{name: "an indexer with batches of 256 texts, beside a chat", vramGiB: 8, clients: clients(indexer, plainChat)},
	{name: "a chat beside a script whose model does not fit beside it", vramGiB: 8, clients: clients(plainChat, loop("voice", 16))},
	{name: "two agents with such models", vramGiB: 8, clients: clients(loopingAgent("chat"), loopingAgent("voice"))},
}

func clients(all ...func(*client)) []func(*client) { return all }

// readingTime is a user's pause after a response.
const readingTime = 3 * time.Second

// webChat is like Open WebUI.
func webChat(c *client) {
	c.embed(20, 200)

	var history []dayMessage
	for turn := range 10 {
		c.embed(1, 170)
		passages := c.text(400)
		history = append(history, dayMessage{Role: "user", Content: passages + c.text(170)})
		response := c.ask(dayRequest{model: "chat", messages: history, words: 150})

		// The retrieved passages do not stay in the history.
		question := &history[len(history)-1]
		question.Content = question.Content[len(passages):]
		history = append(history, response)

		c.summarize("chat", history, 6, 30) // follow-ups
		if turn == 0 {
			c.summarize("chat", history, 2, 10) // the title
			c.summarize("chat", history, 6, 15) // tags
		}
		c.pause(readingTime)
	}
}

// summarize sends a front end's side request, which quotes the last messages of a chat.
func (c *client) summarize(model string, history []dayMessage, quoted, words int) {
	task := c.says("user", 150)
	for _, m := range history[max(len(history)-quoted, 0):] {
		task.Content += m.Content
	}
	c.ask(dayRequest{model: model, messages: []dayMessage{task}, words: words, fields: object{"stream": false}})
}

// chatTurn adds a short question and its response to a chat.
func (c *client) chatTurn(model string, history []dayMessage) []dayMessage {
	history = append(history, c.says("user", 20))
	return append(history, c.ask(dayRequest{model: model, messages: history, words: 120}))
}

func plainChat(c *client) {
	var history []dayMessage
	for range 6 {
		c.pause(readingTime)
		history = c.chatTurn("chat", history)
	}
}

func documentChat(c *client) {
	history := []dayMessage{c.says("user", 6950), c.says("assistant", 10)}
	for range 6 {
		history = c.chatTurn("chat", history)
		c.summarize("small", history, 2, 10)
		c.pause(readingTime)
	}
}

// leadAgent works, waits for four sub-agents, and works on. Its prompts grow from 5,000 to 9,000 tokens, and theirs from 3,000 to 4,500.
func leadAgent(c *client) {
	history := c.agentTurns([]dayMessage{c.says("system", 5000), c.says("user", 100)})

	system := c.says("system", 2900)
	c.inThreads(4, func(sub *client, _ int) { sub.agentTurns([]dayMessage{system, sub.says("user", 100)}) })

	c.agentTurns(history)
}

// agentTurns adds three tool calls and their results to a session, in OpenAI's API format.
func (c *client) agentTurns(history []dayMessage) []dayMessage {
	for range 3 {
		response := c.ask(dayRequest{path: "/v1/chat/completions", model: "chat", messages: history, words: 30, callWords: 50})
		history = append(history, response, c.says("tool", 620))
	}
	return history
}

// editor asks for completions while its user types, and cancels two of three at the next keystroke.
func editor(c *client) {
	file := c.says("user", 1000)
	for i := range 46 {
		file.Content += c.text(3)
		r := dayRequest{
			path: "/api/generate", model: "small", messages: []dayMessage{file}, words: 20,
			fields: object{"raw": true, "keep_alive": 1800},
		}
		if i%3 > 0 {
			c.askAndCancel(r, 200*time.Millisecond)
			continue
		}
		c.ask(r)
		c.pause(2 * time.Second)
	}
}

// voiceAndChat gives five commands like Home Assistant's, with a turn of a chat between each two.
func voiceAndChat(chatModel string) func(*client) {
	return func(c *client) {
		devices := c.says("system", 2500)
		c.voiceCommand("voice", devices)

		var history []dayMessage
		for range 4 {
			c.pause(5 * time.Second)
			history = c.chatTurn(chatModel, history)
			c.pause(5 * time.Second)
			c.voiceCommand("voice", devices)
		}
	}
}

func (c *client) voiceCommand(model string, devices dayMessage) {
	c.ask(dayRequest{
		model: model, messages: []dayMessage{devices, c.says("user", 10)}, words: 20,
		fields: object{"keep_alive": -1, "options": object{"num_ctx": 8192}},
	})
}

func threadedScript(c *client) {
	c.inThreads(8, func(thread *client, _ int) { loop("chat", 4)(thread) })
}

// loop is a script that sends one request after the other.
func loop(model string, requests int) func(*client) {
	return func(c *client) {
		for range requests {
			c.ask(dayRequest{
				path: "/api/generate", model: model, messages: []dayMessage{c.says("user", 300)}, words: 60,
				fields: object{"stream": false},
			})
		}
	}
}

// loopingAgent calls ten tools, each of which takes a moment.
func loopingAgent(model string) func(*client) {
	return func(c *client) {
		history := []dayMessage{c.says("system", 800), c.says("user", 100)}
		for range 10 {
			response := c.ask(dayRequest{path: "/v1/chat/completions", model: model, messages: history, words: 30, callWords: 50})
			history = append(history, response, c.says("tool", 100))
			c.pause(200 * time.Millisecond)
		}
	}
}

func indexer(c *client) {
	for range 6 {
		c.embed(256, 200)
	}
}
