package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// tryTheShells uses the completion and the man page of a .deb in a Debian tree. node is the URL of the demo.
func tryTheShells(t *testing.T, deb, node string) {
	t.Helper()
	needsRoot(t)
	tree := filepath.Join(t.TempDir(), "shells")
	outputOf(t, "cp", "-a", filepath.Join(debianTree(t), "../shells"), tree)
	outputOf(t, "dpkg-deb", "-x", deb, tree)
	outputOf(t, "sh", "-c", `cd "$0" && mkdir -p dev proc tmp && touch dev/null && ln -s /proc/self/fd dev/fd`, tree)
	const enter = `mount -t proc proc "$0/proc" && mount --bind /dev/null "$0/dev/null" && exec chroot "$0" "$@"`
	inTree := launcher(t, "env", "-i", "PATH=/usr/bin:/usr/sbin:/bin", "HOME=/tmp", "TERM=dumb", "OLLAMAMAX_API="+node,
		"unshare", "--mount", "sh", "-c", enter, tree) + " "
	completed := map[string]string{
		"undr":                           "undrain",
		"explain noi":                    "explain noise:latest",
		"explain noise:l":                "explain noise:latest",
		"pull m --nodes node-1,node-3,n": "pull m --nodes node-1,node-3,node-2",
		"invite a --role oper":           "invite a --role operator",
		"drain --api 127.0.0.1:0 n":      "drain --api 127.0.0.1:0 n", // nobody answers there
	}
	for shell, setUp := range map[string]string{
		"bash --norc -i": ". /usr/share/bash-completion/bash_completion",
		"zsh -f -i":      "autoload compinit; compinit -uD; bindkey -e",
	} {
		pressTab := openShell(t, inTree+shell, setUp)
		for typed, want := range completed {
			// On a busy machine, the node may answer later than a Tab waits.
			eventually(t, shell+" completes "+typed, func() bool { return pressTab("ollamamax "+typed) == "ollamamax "+want })
		}
	}
	eventually(t, "fish offers the machines", func() bool {
		return strings.HasSuffix(outputOf(t, "sh", "-c", inTree+`fish -c 'complete -C "ollamamax drain "'`), "node-1\nnode-2\nnode-3\n")
	})

	page := outputOf(t, "sh", "-c", inTree+"env MANWIDTH=200 man --warnings ollamamax")
	for _, want := range []string{"USERS AND API KEYS", "ollamamax key add NAME FILE.pub", "--engine-url URL", "-N '' -f ~/.ollama"} {
		if !strings.Contains(page, want) || strings.Contains(page, "warning:") {
			t.Fatalf("the man page has a warning, or lacks %q:\n%s", want, page)
		}
	}
}

// openShell starts a shell at a terminal. The returned function types a line and Tab, and returns what the line has become.
func openShell(t *testing.T, command, setUp string) (pressTab func(line string) string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cmd, screen := exec.CommandContext(ctx, "script", "-qec", command, "/dev/null"), &lockedBuffer{}
	cmd.Stdout, cmd.Stderr = screen, screen
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGKILL) } // the shell ends with its terminal
	keys, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it was killed
		if t.Failed() {
			t.Logf("%s showed:\n%s", command, screen)
		}
	})
	lines := 0
	enter := func(line string) (result []string) {
		lines++
		fmt.Fprintf(keys, "%s\n", strings.ReplaceAll(line, "MARK", fmt.Sprintf("line''%d", lines)))
		eventually(t, "the shell has run "+line, func() bool {
			result = regexp.MustCompile(fmt.Sprintf(`line%d ([^\r\n]*)\r\n(?s:.*)ready> `, lines)).FindStringSubmatch(screen.String())
			return result != nil
		})
		return result
	}
	enter(setUp + "; PS1='ready''> '; echo MARK done")
	return func(line string) string {
		text := enter(line + "\t\x01echo MARK ")[1] // Ctrl-A goes to the beginning of the line
		if strings.Contains(screen.String(), "no response from") {
			t.Fatal("completion has printed an error")
		}
		return text
	}
}
