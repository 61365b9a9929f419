package checkpoints

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// slack is how many tokens a request may cost beyond those that follow its branch.
const slack = 64

// habit returns a program's next request, and the number of drawn tokens behind the branch that count beyond the slack.
type habit func() (c conversation, newTokens int)

// shortQuestions returns the habit of a voice assistant.
func shortQuestions(d dice, c conversation, systemTokens int) habit {
	c.system = d.english(systemTokens)
	return func() (conversation, int) { return c.asking(d.english(10)), 0 }
}

// longTexts returns the habit of an indexer. Its texts are longer than a batch and a sliding window.
func longTexts(d dice, c conversation) habit {
	const textTokens = 1100
	c.system = d.english(800)

	// Each text has its own number. If it began like the first one, llama.cpp would take that one's cache, which has no checkpoint.
	number := 0
	return func() (conversation, int) {
		number++
		return c.asking(fmt.Sprint(number, " ", d.english(textTokens))), textTokens
	}
}

// newAgents returns the habit of an agent whose sessions branch inside the system prompt.
func newAgents(d dice, c conversation) habit {
	const folderTokens, taskTokens = 300, 800
	instructions := d.english(800)
	c.thinks = true

	return func() (conversation, int) {
		c.system = instructions + "\n" + d.english(folderTokens)
		return c.asking(d.english(taskTokens)), folderTokens + taskTokens
	}
}

func TestFromTheThirdRequestOnOnlyWhatFollowsTheBranchIsProcessed(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)

	for _, m := range []model{hybrid, sliding} {
		t.Run(m.parser, func(t *testing.T) {
			t.Parallel()
			o := borrowOllama(t, m, oneSlot)
			n := startNode(t, "pc", o.url())
			d := dice{rand.New(rand.NewPCG(1, 1))}

			for _, route := range allRoutes {
				client := conversation{route: route, streams: true, limit: 2}

				// Gemma 4 renders the tools behind the system prompt, so only the sessions of a hybrid model share them.
				agent := client
				if m.parser == hybrid.parser && route != generateRoute {
					agent.tools = []string{d.english(50), d.english(50)}
				}

				checkHabit(t, o, n, "a short question", shortQuestions(d, client, 800))
				checkHabit(t, o, n, "a long text", longTexts(d, client))
				checkHabit(t, o, n, "a new agent", newAgents(d, agent))
			}
		})
	}
}

func checkHabit(t *testing.T, o *ollama, n *node, what string, next habit) {
	t.Helper()
	for request := 1; request <= 4; request++ {
		c, newTokens := next()
		got := o.send(t, n.url()+c.route, "", encode(c.body()))
		if request >= 3 && got.tokens() > newTokens+slack {
			t.Errorf("%s on %s: request %d cost %v tokens, want at most %d", what, c.route, request, got.Prompts, newTokens+slack)
		}
	}
}

func TestAfterAnUnloadTheSecondRequestGains(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	o := borrowOllama(t, hybrid, oneSlot)
	n := startNode(t, "pc", o.url())
	next := shortQuestions(dice{rand.New(rand.NewPCG(1, 1))}, conversation{route: chatRoute, limit: 2}, 1500)
	ask := func() outcome {
		c, _ := next()
		return o.send(t, n.url()+c.route, "", encode(c.body()))
	}

	ask()
	ask()

	// The node would learn of a direct unload only with its next probe.
	o.unloadThrough(t, n.url())
	if first, second := ask(), ask(); first.Loads != 1 || second.Loads != 0 || second.tokens() > slack {
		t.Errorf("got %+v and %+v, want one load, and then at most %d tokens", first.work, second.work, slack)
	}
}

func TestTheSavedTokensReachTheEntryNode(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	o := borrowOllama(t, hybrid, oneSlot)
	pc := startNode(t, "pc", o.url())
	token := gjson.Get(pc.callAsAdmin(t, http.MethodPost, "/api/v1/tokens", "{}"), "token").Str
	laptop := startNode(t, "laptop", "http://127.0.0.1:9", "--join", token)

	d := dice{rand.New(rand.NewPCG(1, 1))}
	system := d.english(1500)
	var requests []conversation
	for i, route := range slices.Concat([]string{chatRoute, chatRoute}, allRoutes, allRoutes) {
		c := conversation{route: route, system: system, streams: i%2 == 0, limit: 2}
		requests = append(requests, c)
		post(t, laptop.url()+route, "", encode(c.asking(d.english(10)).body()))
	}

	for i, entry := range laptop.history(t, len(requests)) {
		if saved := entry.Get(savedTokensPath).Int(); (saved > 0) != (i >= 2) {
			t.Errorf("request %d on %s reports %d saved tokens, want some from the third request on", i+1, requests[i].route, saved)
		}
	}
}
