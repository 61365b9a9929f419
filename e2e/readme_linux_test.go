package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheReadmesFourCommands joins two computers whose Ollamas are services, and each had a model of its own before. Its user answers y
// to the offer of failover. Then the computer that generates a response loses its power.
func TestTheReadmesFourCommands(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	debianTree(t)
	o := &office{home: newHome(t), computers: map[string]*computer{}}
	for i, name := range []string{"studio", "tower"} {
		c := o.home.newComputer(name, i+1)
		o.computers[name] = c
		c.installOllama()
		c.root("ln -s /opt/ollama/bin/ollama /usr/bin")
	}
	studio, tower := o.computers["studio"], o.computers["tower"]
	studio.alice("echo SYSTEM Be brief. >>Modelfile && ollama create mine && ollama rm llama3.2")
	story := gjson.Get(tower.alice(fmt.Sprintf(askForAStory, false)), "message.content").Str
	o.download(binary)

	var joinScreen string
	o.reader = reader{t: t, types: func(s step) (text string, err error) {
		if !strings.Contains(s.command, "--join") {
			return o.run(s)
		}
		joinScreen, err = o.computers[s.machine].agreeingTo(s.command, "Take over port 11434?", "Copy 2 models")
		return joinScreen, err
	}}
	readme := steps(t, "../README.md")
	if len(readme) != 4 {
		t.Fatalf("got %d commands, want four", len(readme))
	}
	o.follow(readme)
	for _, want := range []string{"from tower to studio", "from studio to tower", "Copying 2 models", "`ollamamax cancel MODEL`"} {
		if !strings.Contains(joinScreen, want) {
			t.Fatalf("got\n%swant %q", joinScreen, want)
		}
	}

	patiently(t, "both models have failover", func() bool {
		return !strings.Contains(studio.alice("ollamamax status"), "without failover")
	})
	studio.alice("ollama rm mine")
	patiently(t, "the copy on tower has followed its original", func() bool { return !strings.Contains(tower.alice("ollama list"), "mine") })

	if got := studio.promptsWhileLosing(tower); got != story {
		t.Errorf("got %q, want the whole story %q", got, story)
	}
}

// askForAStory takes whether to stream.
const askForAStory = `curl -fsSN 127.0.0.1:11434/api/chat ` +
	`-d '{"model":"llama3.2","messages":[{"role":"user","content":"Tell me a story."}],"stream":%t}'`

// promptsWhileLosing sends a prompt to this computer, cuts the power of the other one while that generates, and returns the response.
func (c *computer) promptsWhileLosing(generator *computer) (response string) {
	t := c.t

	// The other node gets the prompt, because only it has the model loaded.
	c.alice("ollamamax stop llama3.2")
	generator.alice(`curl -fsS 127.0.0.1:11433/api/generate -d '{"model":"llama3.2"}'`)
	patiently(t, "the model is loaded only on "+generator.name, func() bool {
		loaded := c.alice("ollamamax ps")
		return strings.Contains(loaded, generator.name) && !strings.Contains(loaded, c.name)
	})
	generator.slowsItsRunner()

	client := start(t, nil, "nsenter", c.command("alice", fmt.Sprintf(askForAStory, true)+" --include").Args[1:]...)
	eventually(t, "the response has begun", func() bool { return strings.Count(client.output.String(), `"done":false`) >= 2 })
	c.home.within(c.home.network, "ip link set "+generator.name+" down")
	generator.off()
	began := time.Now()
	before := client.output.String()
	if !strings.Contains(strings.ToLower(before), "x-ollamamax-node: "+generator.name) || strings.Contains(before, `"done":true`) {
		t.Fatalf("got\n%s\nwant an unfinished response from %s", before, generator.name)
	}

	eventually(t, "the response has ended", func() bool { return strings.Contains(client.output.String(), `"done":true`) })
	t.Logf("%s lost its power after %d tokens, and the response ended %.1f s later",
		generator.name, strings.Count(before, `"done":false`), time.Since(began).Seconds())
	for line := range strings.Lines(client.output.String()) {
		response += gjson.Get(line, "message.content").Str
	}
	return response
}

// slowsItsRunner lets the Ollama's runner work only for moments, because the tiny model would finish before anybody can pull a plug.
func (c *computer) slowsItsRunner() {
	runners := strings.Join(strings.Fields(c.root("pgrep -u ollama -f llama-server")), " ")
	c.root("kill -STOP " + runners)
	stutter := fmt.Sprintf("while kill -CONT %s; do sleep 0.001; kill -STOP %[1]s; sleep 0.2; done", runners)
	start(c.t, nil, "nsenter", c.command("root", stutter).Args[1:]...)
}

// agreeingTo is like answering, but types y at each question whose text has one of the topics, and Enter at the others.
func (c *computer) agreeingTo(command string, topics ...string) (string, error) {
	return c.answeringWith(command, func(_ int, question string) string {
		if slices.ContainsFunc(topics, func(topic string) bool { return strings.Contains(question, topic) }) {
			return "y"
		}
		return ""
	})
}
