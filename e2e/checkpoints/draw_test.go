package checkpoints

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// kind is a kind of sequence. The seeds take turns, so a kind that is listed twice gets twice as many.
type kind struct {
	name string
	play func(*script)
}

var (
	agents = kind{"agents", (*script).agent}
	rag    = kind{"RAG", (*script).rag}
	kinds  = []kind{
		{"twenty chats", (*script).twentyChats},
		agents,
		{"chat", (*script).chat},
		rag,
		{"questions", (*script).questions},
		{"edited chat", (*script).editedChat},
		agents,
		{"indexer", (*script).indexer},
		rag,
		{"mixed", (*script).mixed},
	}
)

// setup is what stays the same during a sequence.
type setup struct {
	seed      int
	kind      kind
	model     model
	slots     slots
	users     int // with an API key each; 0 if no keys are used
	isChinese bool
	// Each request follows a restart of the node, or an unload of the model, with this probability.
	restarts, unloads float64
}

func drawSetup(seed int) setup {
	d := dice{rand.New(rand.NewPCG(uint64(seed), 1))}
	s := setup{seed: seed, kind: kinds[seed%len(kinds)], model: hybrid, slots: oneSlot}

	// Ollama 0.40 gives a hybrid model one slot, whatever its setting says.
	if d.chance(0.5) {
		s.model = sliding
		s.model.renderer = oneOf(d, "gemma4-small", "gemma4-large")
		s.slots.count = oneOf(d, 1, 1, 2, 4)
	}

	if s.model == hybrid && s.kind.name == agents.name && d.chance(0.4) {
		s.model.renderer = qwen38
	}

	// On a GPU, Ollama sets the larger batch.
	s.model.batch = oneOf(d, 1024, 0)
	s.users = oneOf(d, 0, 0, 0, 1, 2, 3)
	s.isChinese = d.chance(0.2)
	s.restarts = oneOf(d, 0, 0, 0, 0.1)
	s.unloads = oneOf(d, 0, 0, 0, 0, 0.1)
	if d.chance(0.5) {
		s.slots = gpuSlots
	}
	return s
}

func (s setup) String() string {
	text := fmt.Sprintf("seed %d: %s, %s, %s slots, %d API keys", s.seed, s.kind.name, s.model.renderer, s.slots, s.users)
	if s.model.batch > 0 {
		text += fmt.Sprint(", a batch of ", s.model.batch)
	}
	if s.isChinese {
		text += ", Chinese"
	}
	return text
}

type dice struct{ *rand.Rand }

func (d dice) chance(p float64) bool { return d.Float64() < p }

func (d dice) between(least, most int) int { return least + d.IntN(most-least+1) }

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

var english, chinese = tinymodel.EnglishWords(), tinymodel.ChineseWords()

// english returns sentences and paragraphs of about this many tokens.
func (d dice) english(tokens int) string { return d.prose(tokens, english, " ", ",", ".") }

// chinese is like english, but has no white space except between paragraphs.
func (d dice) chinese(tokens int) string { return d.prose(tokens, chinese, "", "，", "。") }

func (d dice) prose(tokens int, words []string, space, comma, period string) string {
	var text strings.Builder
	for ; tokens > 0; tokens-- {
		text.WriteString(space + oneOf(d, words...))
		if tokens > 2 && d.chance(0.1) {
			text.WriteString(oneOf(d, comma, period, period))
			tokens--
			if d.chance(0.1) {
				text.WriteString("\n\n")
				tokens--
			}
		}
	}
	return strings.TrimSpace(text.String())
}

// script draws the requests of a sequence while they are played, because a response returns in later prompts.
type script struct {
	dice
	setup setup
	ask   func(what string, c conversation) response
}

func (s setup) play(ask func(what string, c conversation) response) {
	s.kind.play(&script{dice: dice{rand.New(rand.NewPCG(uint64(s.seed), 2))}, setup: s, ask: ask})
}

// text returns between least and most tokens in the sequence's language.
func (s *script) text(least, most int) string {
	if s.setup.isChinese {
		return s.chinese(s.between(least, most))
	}
	return s.english(s.between(least, most))
}

// client returns the empty conversation of a program that uses one of the routes.
func (s *script) client(routes []string) conversation {
	return s.forAnyUser(conversation{route: oneOf(s.dice, routes...), thinks: s.chance(0.4), streams: s.chance(0.6), limit: 8})
}

func (s *script) forAnyUser(c conversation) conversation {
	if s.setup.users > 0 {
		c.user = s.between(1, s.setup.users)
	}
	return c
}

// reply sends a conversation, and returns the model's message as the client keeps it. Generating is slow, so only the message's first
// tokens are the model's own, and up to most are invented.
func (s *script) reply(what string, c conversation, most int) message {
	r := s.ask(what, c)
	m := message{role: assistant, text: strings.TrimSpace(r.Text + " " + s.text(most/4, most))}
	if c.thinks {
		m.thought = strings.TrimSpace(r.Thought + " " + s.text(10, 60))
	}
	if m.text == "" {
		m.text = s.text(1, 8)
	}
	return m
}

// inTurns plays several programs, of which a random one sends each next request.
func (s *script) inTurns(programs ...func(*script)) {
	var running []func() (struct{}, bool)
	for _, program := range programs {
		next, stop := iter.Pull(func(yield func(struct{}) bool) {
			own := *s
			own.ask = func(what string, c conversation) response {
				if !yield(struct{}{}) {
					return response{}
				}
				return s.ask(what, c)
			}
			program(&own)
		})
		defer stop()
		running = append(running, next)
	}

	for len(running) > 0 {
		i := s.IntN(len(running))
		if _, goesOn := running[i](); !goesOn {
			running = slices.Delete(running, i, i+1)
		}
	}
}
