package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestEachSuggestedCommandWorksOnItsInstallation types what the messages suggest, on a node that is exposed or not, and with or without
// port 11434.
func TestEachSuggestedCommandWorksOnItsInstallation(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("studio", 1)
	c.installOllama()
	c.root("ln -s /opt/ollama/bin/ollama /usr/bin && chmod 700 ~ollama") // as on Debian 13
	c.must(exec.Command("cp", binary, filepath.Join(c.tree, "home/alice")))

	c.root("/home/alice/ollamamax install </dev/null")
	c.followsSuggestions("at first")
	c.root("ollamamax install --take-port </dev/null")
	c.followsSuggestions("with port 11434")

	// The refusal has one command that exposes the node, and one that opens the web UI.
	refusal, _ := c.run("alice", "ollamamax invite phone")
	expose := commandsIn(refusal)
	if len(expose) != 2 || !strings.Contains(c.alice("ollamamax dns"), expose[0]) {
		t.Fatalf("got %q, want the one command that exposes a service, also from dns", refusal)
	}
	c.root(strings.TrimPrefix(expose[0], "sudo ") + " </dev/null")
	c.alice("ollamamax invite phone")
	c.followsSuggestions("exposed, with port 11434")

	c.root("ollamamax install --take-port=false </dev/null")
	c.followsSuggestions("exposed")
}

// commandsIn returns the texts in backquotes.
func commandsIn(message string) (commands []string) {
	for _, found := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(message, -1) {
		commands = append(commands, found[1])
	}
	return commands
}

func (c *computer) followsSuggestions(when string) {
	c.t.Helper()
	if status := c.alice("ollamamax status --json"); !gjson.Get(status, "quorum").Bool() {
		c.t.Errorf("%s: install has ended before the node has a leader, so doctor would report a problem", when)
	}
	patiently(c.t, when+", the node serves its model", func() bool {
		_, err := c.run("alice", "ollamamax load llama3.2")
		return err == nil
	})
	c.looksWell(when)

	// withKey fills in an API key, if the message says how to get one.
	withKey := func(line, message string) string {
		for _, command := range commandsIn(message) {
			if strings.HasPrefix(command, "ollamamax key create") {
				key := strings.TrimSpace(c.alice(strings.Replace(command, "NAME", "alice", 1) + " 2>/dev/null"))
				return strings.Replace(line, "KEY", key, 1)
			}
		}
		return line
	}
	// usesCluster runs a prompt. Only the cluster has a history of requests.
	usesCluster := func(line string) {
		count := func() int { return strings.Count(c.alice("ollamamax history"), "llama3.2") }
		before := count()
		c.alice(line + " Hello </dev/null")
		patiently(c.t, when+", the cluster serves "+line, func() bool { return count() > before })
	}

	hint, _ := c.run("alice", "ollamamax run llama3.2")
	c.t.Logf("%s: %s", when, hint)
	usesCluster(withKey(strings.Replace(commandsIn(hint)[0], "MODEL", "llama3.2", 1), hint))

	engine := regexp.MustCompile(`127\.0\.0\.1:1143[34]`).FindString(c.alice("ollamamax engine list --json"))
	findings, _ := c.run("alice", "OLLAMA_HOST="+engine+" ollamamax doctor")
	advice := regexp.MustCompile(`To use the cluster, set it to ([^\s,]+).*`).FindStringSubmatch(findings)
	if advice == nil {
		c.t.Fatalf("%s: got\n%swant a value for OLLAMA_HOST", when, findings)
	}
	usesCluster(withKey("OLLAMA_HOST="+advice[1]+" ollama run llama3.2", advice[0]))

	hint, _ = c.run("alice", "ollamamax reserve")
	c.alice(commandsIn(hint)[0] + " && ollamamax undrain studio")
}
