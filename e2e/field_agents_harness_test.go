package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// codingAgent is Codex or pi, connected as docs/clients.md says.
type codingAgent struct {
	name         string
	settingsFile string // in its home folder
	settings     string // %[1]s is the server's URL, %[2]s the model, and %[3]s the key
	arguments    func(model string) []string
}

var codex = codingAgent{
	name:         "codex",
	settingsFile: ".codex/config.toml",
	settings: `model = "%[2]s"
model_provider = "ollamamax"

[model_providers.ollamamax]
name = "OllamaMax"
base_url = "%[1]s/v1"
wire_api = "responses"
env_key = "OLLAMAMAX_KEY"
`,
	arguments: func(string) []string {
		// The sandbox may leave an empty .git in each folder that it opens. One in /tmp would break go build for everything below.
		return []string{"exec", "--skip-git-repo-check", "--sandbox", "workspace-write", "-c", "sandbox_workspace_write.exclude_slash_tmp=true"}
	},
}

var pi = codingAgent{
	name:         "pi",
	settingsFile: ".pi/agent/models.json",
	settings: `{"providers": {"ollamamax": {
  "baseUrl": "%[1]s/v1", "api": "openai-completions", "apiKey": "%[3]s",
  "models": [{"id": "%[2]s"}]
}}}`,
	arguments: func(model string) []string {
		return []string{"--provider", "ollamamax", "--model", model, "--print"}
	},
}

// agentRun is what an agent has left behind.
type agentRun struct {
	answer, log string // its standard output and error
	folder      string // in which it has worked
	err         error
}

func (r agentRun) String() string {
	return fmt.Sprintf("%v\nanswer: %s\nlog: %s", r.err, r.answer, r.log)
}

// work has the agent do one task in a new home, without a person.
func (a codingAgent) work(t *testing.T, url, model, task string) agentRun {
	t.Helper()
	const key = "ollama"
	home, folder := t.TempDir(), t.TempDir()
	file := filepath.Join(home, a.settingsFile)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, fmt.Appendf(nil, a.settings, url, model, key), 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := exec.LookPath("node")
	if err != nil {
		t.Fatal(err)
	}
	command := append(emptyEnvironment(t, home), "OLLAMAMAX_KEY="+key, "TMPDIR="+t.TempDir(), "env", "-C", folder,
		node, filepath.Join(fieldDir(t), "agents", "node_modules", ".bin", a.name))
	command = append(append(command, a.arguments(model)...), task)

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	agent := exec.CommandContext(ctx, "env", command...)
	agent.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	agent.Cancel = func() error { return syscall.Kill(-agent.Process.Pid, syscall.SIGKILL) }
	var answer, log lockedBuffer
	agent.Stdout, agent.Stderr, agent.WaitDelay = &answer, &log, 10*time.Second
	err = agent.Run()
	return agentRun{answer: answer.String(), log: log.String(), folder: folder, err: err}
}
