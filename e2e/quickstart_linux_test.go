package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// maxCommands is what the quick start promises. A command that has to be repeated counts again.
const maxCommands = 9

var quickStartNodes = []string{"studio", "tower", "mini"}

// newcomer follows the quick start on three computers with systemd and a real Ollama, a laptop, and a phone with a real browser.
type newcomer struct {
	reader
	home       *home
	nodes      map[string]*household
	commands   int
	screens    map[string]string // what install has printed on each node
	waiting    *program          // `token create`
	invitation string            // the last one that was printed
	phone      *tourPhone
	isSlow     atomic.Bool // the Ollamas stream slowly
}

// TestTheFirstEvening does what docs/start.md says, line by line, and compares all that the terminals print. It then
// unplugs each node in turn, and goes on until the next morning.
func TestTheFirstEvening(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	debianTree(t)
	chromium := browser(t)
	h := newHome(t, "phone", "laptop")
	p := &newcomer{home: h, nodes: map[string]*household{}, screens: map[string]string{}}
	p.reader = reader{t: t, types: p.run, strict: true}
	for i, name := range quickStartNodes {
		c := &household{h.newComputer(name, i+3), t.TempDir()}
		p.nodes[name] = c
		c.must(exec.Command("cp", binary, filepath.Join(c.tree, "home/alice")))
		c.runPacedOllama(&p.isSlow)
	}
	outputOf(t, "cp", binary, h.machines["laptop"].home)
	studio := p.nodes["studio"]
	p.phone = newTourPhone(h, chromium, studio.learnsAStory("llama3.2"))

	// The chat must pass over a newer model that is loaded, but that the guide does not replicate.
	studio.alice(`curl -fsS 127.0.0.1:11434/api/generate -d '{"model":"llama3.2","keep_alive":0}'`)
	studio.alice(`curl -fsS 127.0.0.1:11434/api/copy -d '{"source":"llama3.2","destination":"gemma3"}'`)
	studio.alice(`curl -fsS 127.0.0.1:11434/api/generate -d '{"model":"gemma3"}'`)

	guide := steps(t, "start.md")
	p.follow(guide)
	t.Logf("%d commands", p.commands)
	for _, name := range []string{"tower", "mini"} {
		if said := p.waiting.output.String(); !strings.Contains(said, name+" has joined the cluster.") {
			t.Errorf("token create does not say that %s has joined:\n%s", name, said)
		}
	}

	p.plugsIn("studio")
	p.pullsEveryPlug(guide[len(guide)-1])
	p.spendsTheNight()
	p.phone.quit()

	// The home has no registry, so a pull that is allowed gets as far as this name.
	text, _ := h.types(h.machines["laptop"], `curl 127.0.0.1:11434/api/pull -d '{"model":"no name"}'`)
	if !strings.Contains(text, "invalid model name") {
		t.Errorf("got %s, want the laptop to be allowed to pull", text)
	}
	for name, c := range p.nodes {
		useIt := regexp.MustCompile(`Use it +(.*)ollama list`).FindStringSubmatch(p.screens[name])
		if useIt == nil {
			t.Fatalf("install does not say how to use %s:\n%s", name, p.screens[name])
		}
		patiently(t, "the line that install has printed lists the models on "+name, func() bool {
			text, _ := c.run("alice", useIt[1]+`curl -fsS "$OLLAMA_HOST/api/tags"`)
			return strings.Contains(text, "llama3.2")
		})
	}

	said := p.nodes["tower"].root("ollamamax uninstall --force") + p.nodes["mini"].root("ollamamax uninstall --force")
	if !strings.Contains(said, "`ollama rm` deletes them: llama3.2") {
		t.Errorf("got\n%swant the replica that stays behind", said)
	}
	if got := p.nodes["mini"].alice("curl -fsS 127.0.0.1:11434/api/tags"); !strings.Contains(got, "llama3.2") {
		t.Errorf("got %s from Ollama after the uninstallation, want llama3.2", got)
	}
}

// seesThatAllIsWell looks at each node after the installation, before the first plug is pulled.
func (p *newcomer) seesThatAllIsWell() {
	// The webhook's notice that the PCs count as intermittent must not show as a fault, so it has to be due.
	for name, c := range p.nodes {
		patiently(p.t, name+" has noticed that both PCs may sleep", func() bool {
			return strings.Count(c.root("journalctl -u ollamamax"), "now counts as intermittent") >= 2
		})
		c.looksWell("after the quick start")
	}

	audit := p.nodes["studio"].alice("ollamamax audit")
	for _, name := range []string{"tower", "mini"} {
		if !regexp.MustCompile(name + ` .* join the cluster`).MatchString(audit) {
			p.t.Errorf("got\n%swant the join of %s", audit, name)
		}
	}
}

// nodeOrKeyID matches the id of a node or of an API key, except in the parentheses that follow a new key's user.
var nodeOrKeyID = regexp.MustCompile(`12D3KooW|\b[a-z2-7]{16}(?:[^\w)]|$)`)

// looksWell expects no warning and no active fault, and that looking for them leaves no trace in the audit log.
func (c *computer) looksWell(when string) {
	c.t.Helper()
	const readAudit = "ollamamax audit && ollamamax audit --refused"
	before := c.alice(readAudit)

	c.alice("ollamamax status")
	if findings := c.withoutLateHeartbeats("ollamamax doctor"); strings.Contains(findings, "WARN") {
		c.t.Errorf("%s, on %s: got\n%swant no warning", when, c.name, findings)
	}
	if faults := c.withoutLateHeartbeats("ollamamax faults"); !strings.HasPrefix(faults, "No active faults") {
		c.t.Errorf("%s, on %s: got\n%swant no active fault", when, c.name, faults)
	}

	audit := c.alice(readAudit)
	c.t.Logf("%s, on %s:\n%s", when, c.name, audit)
	if audit != before || nodeOrKeyID.MatchString(audit) || strings.Contains(audit, " /api/") {
		c.t.Errorf("%s, on %s: got the audit log\n%swant no probes of our own, and names instead of ids and routes", when, c.name, audit)
	}
}

// withoutLateHeartbeats returns the output of alice's command at a moment when no node is suspect. All computers share the test's cores,
// and a heartbeat that is 300 ms late makes a node count as not responding.
func (c *computer) withoutLateHeartbeats(command string) (text string) {
	c.t.Helper()
	var err error
	eventually(c.t, "every node responds to "+c.name, func() bool {
		text, err = c.run("alice", command)
		return !strings.Contains(text, "not responding")
	})
	if err != nil {
		c.t.Fatalf("alice on %s: %s: %v\n%s", c.name, command, err, text)
	}
	return text
}

// learnsAStory creates a model that tells one story, and returns the story.
func (c *household) learnsAStory(model string) string {
	c.t.Helper()
	file := filepath.Join(c.ollamaHome, "Modelfile")
	from := "FROM " + filepath.Join(engineDir(c.t), "sentence.gguf") + "\n"
	if err := os.WriteFile(file, []byte(from), 0o644); err != nil {
		c.t.Fatal(err)
	}
	outputOf(c.t, "nsenter", "-t", c.pid, "-n", "env", "-i", "HOME="+c.ollamaHome, newest(c.t), "create", model, "-f", file)
	request := `{"model":"` + model + `","messages":[{"role":"user","content":"Tell me a story."}],"stream":false}`
	return gjson.Get(c.alice("curl -fsS 127.0.0.1:11434/api/chat -d '"+request+"'"), "message.content").Str
}

var invitationInGuide = regexp.MustCompile(`http://\S+/ui/invite#\w*`)

// run types a step, and returns what the terminal shows.
func (p *newcomer) run(s step) (string, error) {
	p.commands++
	if p.commands > maxCommands {
		p.t.Fatalf("%s: %s is command number %d", s.place, s.command, p.commands)
	}
	if name, is := strings.CutPrefix(s.given, "unplugged: "); is {
		p.seesThatAllIsWell()
		p.pullsThePlug(name)
	}
	if s.machine == "laptop" {
		return p.onTheLaptop(s)
	}
	c := p.nodes[s.machine]
	if strings.HasPrefix(s.command, "ollamamax token create") {
		p.waiting = start(p.t, nil, "nsenter", c.command("alice", atATerminal(s.command)).Args[1:]...)
		return p.awaits(s, p.waiting), nil
	}
	pasted := strings.TrimSuffix(s.command, " --always-on")
	if strings.Contains(s.command, "--join") && !strings.Contains(p.waiting.output.String(), pasted+"\r\n") {
		p.t.Fatalf("%s: token create has printed another command:\n%s", s.place, p.waiting.output)
	}
	text, err := c.answering(s.command, answersIn(s)...)
	if err != nil || !s.isAll(text) {
		p.t.Fatalf("%s: %s: %v\n%s\nThe guide shows:\n%s", s.place, s.command, err, text, strings.Join(s.shows, "\n"))
	}
	p.screens[s.machine] += text
	p.invitation = invitationLink.FindString(text)
	if strings.HasPrefix(s.command, "ollamamax invite phone") {
		p.awaitsWholeCluster()
		p.phone.does("accept", p.invitation)
	}
	return text, nil
}

func (p *newcomer) onTheLaptop(s step) (string, error) {
	laptop := p.home.machines["laptop"]
	command := invitationInGuide.ReplaceAllLiteralString(s.command, p.invitation)
	if strings.HasPrefix(command, "./ollamamax connect") {
		return p.awaits(s, p.home.background(laptop, atATerminal("exec "+command))), nil
	}
	text, err := p.home.types(laptop, atATerminal(command))
	if err != nil || !strings.Contains(onScreen(text), "village") {
		p.t.Fatalf("%s: %v\n%s", s.place, err, onScreen(text))
	}
	return onScreen(text), nil
}

const endOfQuestion = "[y/N] "

// answersIn returns what a guide shows behind each question of a step.
func answersIn(s step) (answers []string) {
	for _, line := range s.shows {
		if _, answer, is := strings.Cut(line, endOfQuestion); is {
			answers = append(answers, answer)
		}
	}
	return answers
}

// answering runs a command of alice, which may have sudo, in a pseudo-terminal, and returns what that shows. It types each answer
// once its question is on the screen, and Enter at any further question.
func (c *computer) answering(command string, answers ...string) (string, error) {
	c.t.Helper()
	return c.answeringWith(command, func(number int, _ string) string {
		if number < len(answers) {
			return answers[number]
		}
		return ""
	})
}

// answeringWith is answering with a function, which gets each question's number from 0, and all that was printed since the last one.
func (c *computer) answeringWith(command string, answerTo func(number int, question string) string) (string, error) {
	c.t.Helper()
	user := "alice"
	if strings.Contains(command, "sudo ") { // the computers have no sudo
		user = "root"
		command = strings.Replace(command, "sudo ", "", 1)
	}
	cmd := c.command(user, "cd /home/alice; "+atATerminal(command))
	screen := &lockedBuffer{}
	cmd.Stdout = screen
	cmd.Stderr = screen
	keyboard, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	for answered := 0; ; {
		select {
		case err := <-exited:
			return onScreen(screen.String()), err
		case <-time.After(50 * time.Millisecond):
		}
		if strings.Count(screen.String(), endOfQuestion) == answered {
			continue
		}
		answer := answerTo(answered, strings.Split(screen.String(), endOfQuestion)[answered])
		answered++
		if _, err := keyboard.Write([]byte(answer + "\n")); err != nil {
			return onScreen(screen.String()), err
		}
	}
}

// TestExposingANodeLaterTellsTheUserWhatTheirClientsNeed begins with a no to install's question.
func TestExposingANodeLaterTellsTheUserWhatTheirClientsNeed(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("studio", 1)
	c.installOllama()
	c.root("ln -s /opt/ollama/bin/ollama /usr/bin")
	c.must(exec.Command("cp", binary, filepath.Join(c.tree, "home/alice")))
	text, err := c.answering("sudo ./ollamamax install", "n", "n")
	if err != nil || strings.Count(text, endOfQuestion) != 2 || !strings.Contains(text, "To invite other devices") {
		t.Fatalf("%v\n%s", err, text)
	}
	if !strings.Contains(text, "cannot read Ollama's model folder") || strings.Contains(text, "chmod") {
		t.Errorf("want a note about the model folder, and no commands for it:\n%s", text)
	}
	c.wantOnPort("Ollama", "after a no")
	c.refuses("alice", "ollamamax invite phone", "`sudo ollamamax install --listen :11435`")
	c.refuses("alice", "ollamamax invite phone", "then needs an API key")

	exported := ""
	user := reader{t: t, types: func(s step) (string, error) {
		if strings.HasPrefix(s.command, "export ") {
			exported = "export OLLAMA_HOST=" + strings.TrimSpace(c.alice(s.command+"; echo $OLLAMA_HOST")) + "; "
			return "", nil
		}
		if strings.HasPrefix(s.command, "sudo ") {
			text, err = c.answering(s.command)
			return text, err
		}
		return c.answering(exported + s.command)
	}}
	guide := steps(t, "network.md", "Expose a node on the network")
	user.follow(guide[1:]) // these must work whatever the answer was
	before := exported
	user.follow(guide)
	if strings.Contains(text, endOfQuestion) || !strings.Contains(text, guide[1].command) {
		t.Errorf("install asks again, or prints another line than the guide's:\n%s", text)
	}
	c.alice(before + "ollama list")
	c.refuses("alice", "OLLAMA_HOST=127.0.0.1:11435 ollama list", "ollamamax key create")
	c.alice("ollamamax invite phone")
}
