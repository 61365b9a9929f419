package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// codingAgent is a coding agent, connected as docs/clients.md says.
type codingAgent struct {
	name         string
	program      string // in node_modules
	settingsFile string // in its home folder, if it has one; the guide has its text
	moreSettings string // follows that text
	variables    string // of its environment, with the guide's URL and key
	arguments    func(model string) []string
	continues    string   // follows the arguments to continue the last session
	launcher     []string // precedes the program, to run it on another machine
}

var codex = codingAgent{
	name:         "codex",
	program:      ".bin/codex",
	variables:    "OLLAMAMAX_KEY=omx_…",
	settingsFile: ".codex/config.toml",
	continues:    "resume --last",
	arguments: func(string) []string {
		// The sandbox may leave an empty .git in each folder that it opens. One in /tmp would break go build for everything below.
		return []string{"exec", "--skip-git-repo-check", "--sandbox", "workspace-write", "-c", "sandbox_workspace_write.exclude_slash_tmp=true"}
	},
}

var pi = codingAgent{
	name:         "pi",
	program:      ".bin/pi",
	settingsFile: ".pi/agent/models.json",
	arguments: func(model string) []string {
		return []string{"--provider", "ollamamax", "--model", model, "--print"}
	},
}

// npmPlatform ends the names of the packages that hold a native program. Install scripts would link to it, but they do not run.
var npmPlatform = "linux-" + strings.Replace(runtime.GOARCH, "amd64", "x64", 1)

var claudeCode = codingAgent{
	name:      "claude",
	program:   "@anthropic-ai/claude-code-" + npmPlatform + "/claude",
	variables: "ANTHROPIC_BASE_URL=http://mini:11435 ANTHROPIC_AUTH_TOKEN=omx_… CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC=1",
	continues: "--continue",
	arguments: func(model string) []string { return []string{"--model", model, "--allowedTools", "Bash", "--print"} },
}

var opencode = codingAgent{
	name:         "opencode",
	program:      "opencode-" + npmPlatform + "/bin/opencode",
	settingsFile: ".config/opencode/opencode.json",
	variables:    "OPENCODE_DISABLE_MODELS_FETCH=1 OPENCODE_DISABLE_AUTOUPDATE=1 OPENCODE_DISABLE_DEFAULT_PLUGINS=1 npm_config_offline=true",
	continues:    "--continue",
	arguments:    func(string) []string { return []string{"run"} },
}

// settings returns the block that follows the name of the agent's file in the guide.
func (a codingAgent) settings(t *testing.T) string {
	t.Helper()
	_, rest, _ := strings.Cut(string(contentOf(t, "../docs/clients.md")), "`~/"+a.settingsFile+"`")
	block := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindStringSubmatch(rest)
	if block == nil {
		t.Fatalf("clients.md does not show ~/%s", a.settingsFile)
	}
	return block[1]
}

// agentRun is what an agent has left behind.
type agentRun struct {
	response, log string // its standard output and error
	folder        string // in which it has worked
	err           error
}

func (r agentRun) String() string {
	return fmt.Sprintf("%v\nanswer: %s\nlog: %s", r.err, r.response, r.log)
}

// work has the agent do one task in a new home, without a user.
func (a codingAgent) work(t *testing.T, url, model, task string) agentRun {
	t.Helper()
	return a.session(t, url, model)(task)
}

// session prepares a new home. Each call of its result is one turn of the same conversation.
func (a codingAgent) session(t *testing.T, url, model string) func(task string) agentRun {
	t.Helper()
	filled := strings.NewReplacer("http://mini:11435", url, "qwen3.5", model, "omx_…", "ollama").Replace
	home, folder := t.TempDir(), t.TempDir()
	if a.settingsFile != "" {
		file := filepath.Join(home, a.settingsFile)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(filled(a.settings(t)+a.moreSettings)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	node, err := exec.LookPath("node")
	if err != nil {
		t.Fatal(err)
	}
	command := slices.Concat(emptyEnvironment(t, home), strings.Fields(filled(a.variables)),
		[]string{"PATH=" + filepath.Dir(node) + ":/usr/bin:/bin", "TMPDIR=" + t.TempDir(), "env", "-C", folder}, a.launcher,
		[]string{filepath.Join(fieldDir(t), "agents", "node_modules", a.program)}, a.arguments(model))
	var continues []string
	return func(task string) agentRun {
		defer func() { continues = strings.Fields(a.continues) }()
		return runAgent(t, slices.Concat(command, continues, []string{task}), folder)
	}
}

// runAgent runs env with the arguments of an agent that works in a folder.
func runAgent(t *testing.T, command []string, folder string) agentRun {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	agent := exec.CommandContext(ctx, "env", command...)
	agent.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	agent.Cancel = func() error { return syscall.Kill(-agent.Process.Pid, syscall.SIGKILL) }
	var response, log lockedBuffer
	agent.Stdout, agent.Stderr, agent.WaitDelay = &response, &log, 10*time.Second
	err := agent.Run()
	return agentRun{response: response.String(), log: log.String(), folder: folder, err: err}
}
