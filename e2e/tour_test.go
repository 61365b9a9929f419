package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// tourist follows the guides that need no service, at the terminals of a home.
type tourist struct {
	reader
	home *home
}

// TestTheGuidesWithoutAService forms a cluster with `serve`. Sections of two more guides continue on the same machines.
func TestTheGuidesWithoutAService(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	h := newHome(t, "studio", "tower", "mini", "phone")
	h.machines["laptop"] = h.machines["phone"]
	story := storyModel(t)
	for name, model := range map[string]string{"studio": "llama3.2", "tower": "house", "mini": ""} {
		h.ownOllama(h.machines[name], model, "FROM "+story+"\nPARAMETER temperature 0\nPARAMETER num_predict 100\nSYSTEM I am "+model+"\n")
	}
	p := &tourist{home: h}
	p.reader = reader{t: t, types: p.run, sets: p.writeSettings}
	p.follow(steps(t, "install.md", "Try it without installing"))
	p.follow([]step{
		{machine: "studio", command: "ollamamax place llama3.2 --nodes studio,tower"},
		{machine: "studio", command: "ollamamax models", shows: []string{"llama3.2:latest … 2 on studio,tower … studio(original) tower"}},
	})
	p.follow(steps(t, "clients.md", "Connect clients and coding agents", "Use the ollama command"))
	const generate = `curl http://mini:11435/api/generate -H "Authorization: Bearer %s" -d '{"model":"llama3.2","prompt":"Tell me a story."}'`
	h.losesTheGeneratingNode(h.machines["phone"], fmt.Sprintf(generate, p.key))
	p.follow(steps(t, "clients.md", "Home Assistant"))
	p.follow(steps(t, "models.md", "Split a large model across machines"))
}

func (p *tourist) writeSettings(machine, settings string) {
	if err := os.WriteFile(filepath.Join(p.home.machines[machine].home, "settings.yaml"), []byte(settings), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

var invitationLink = regexp.MustCompile(`http://\S+/ui/invite#\S+`)

// run types a step, and returns what the terminal shows.
func (p *tourist) run(s step) (string, error) {
	h, m := p.home, p.home.machines[s.machine]
	switch {
	case strings.HasPrefix(s.command, "export "):
		return h.types(m, s.command)
	case strings.HasPrefix(s.command, "ollamamax serve"):
		if m.serves != nil {
			m.serves.stop(p.t)
		}
		m.serves = h.background(m, atATerminal("exec "+s.command))
		eventually(p.t, m.name+" is ready", func() bool {
			_, err := h.types(m, "curl -sf http://127.0.0.1:11435/readyz")
			return err == nil
		})
		return p.awaits(s, m.serves), nil
	case strings.HasPrefix(s.command, "ollamamax token create"):
		return h.types(m, s.command) // without a terminal, it does not wait
	}
	text, err := h.types(m, atATerminal(s.command))
	if err != nil && strings.Contains(text, "slower than people read") { // a busy computer; models.md says what to do then
		text, err = h.types(m, atATerminal(s.command+" --force"))
	}
	return onScreen(text), err
}

// awaits returns the output of a command that goes on running, as soon as that is what the guide shows.
func (r *reader) awaits(s step, running *program) string {
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		text := onScreen(running.output.String())
		if s.isAll(text) || (!r.strict && s.isIn(text)) || time.Now().After(end) {
			return text
		}
	}
}

// atATerminal returns a command of sh that runs another one, which may have quotes, at a terminal.
func atATerminal(command string) string {
	return terminal(strings.ReplaceAll(command, "'", `'\''`))
}

var terminalControls = regexp.MustCompile(`\x1b\[[ -?]*[@-~]|\r`)

// onScreen returns a program's output without the characters that only control the terminal.
func onScreen(output string) string { return terminalControls.ReplaceAllString(output, "") }
