package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// settings keep a temporary node from changing anything, and from being found by others. The KV cache folder is its own, because it would
// otherwise tidy the one that `ollamamax cache on` has made.
const settings = `p2p: {mdns: false, listen: [/ip4/127.0.0.1/tcp/0]}
models: {manual: true, check_rate: 0}
fault: {healing: "off"}
prompt_cache: {enabled: false, folder: %q}
%s
`

// node is a temporary OllamaMax node. It listens only on free ports of loopback, and has all its files in a temporary folder.
type node struct {
	url, program, home string
	kill               context.CancelFunc
	exited             chan struct{}
}

// startNode starts a node in front of an Ollama, with further settings and flags, and waits until it can serve requests.
func startNode(ctx context.Context, program, engineURL, moreSettings string, flags ...string) (*node, error) {
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	home, err := os.MkdirTemp("", "ollamamax-bench-")
	if err != nil {
		return nil, err
	}
	ctx, kill := context.WithCancel(ctx)
	n := &node{url: "http://" + address, program: program, home: home, kill: kill, exited: make(chan struct{})}

	config := filepath.Join(home, "config.yaml")
	cmd := n.command(ctx, "serve", "--config", config, "--data-dir", filepath.Join(home, "data"), "--listen", address,
		"--engine-url", engineURL, "--log-level", "warn")
	cmd.Args = append(cmd.Args, flags...)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output

	var runErr error
	go func() {
		defer close(n.exited)
		defer kill() // ends the wait below
		if runErr = os.WriteFile(config, fmt.Appendf(nil, settings, home, moreSettings), 0o600); runErr == nil {
			runErr = cmd.Run()
		}
	}()

	if err := waitFor(ctx, "its engine", func() bool { return n.hasEngine(ctx) }); err != nil {
		n.stop()
		return nil, fmt.Errorf("start a temporary node: %w\n%s", errors.Join(runErr, err), &output)
	}
	return n, nil
}

// stop ends the node's process, and deletes its files.
func (n *node) stop() {
	n.kill()
	<-n.exited
	_ = os.RemoveAll(n.home) // what remains is in the temporary folder
}

func (n *node) hasEngine(ctx context.Context) bool {
	var health struct{ Services map[string]string }
	_, err := call(ctx, n.url+"/api/v1/health", nil, &health)
	return err == nil && health.Services["engine"] == "ok"
}

func (n *node) joinToken(ctx context.Context) (token string, err error) {
	// A new node serves requests before it has founded its cluster.
	err = waitFor(ctx, "a join token", func() bool {
		output, err := n.command(ctx, "token", "create", "--api", n.url).Output()
		token = strings.TrimSpace(string(output))
		return err == nil
	})
	return token, err
}

// command returns a command of OllamaMax that sees neither the user's home nor their settings. It needs PATH to find nvidia-smi.
func (n *node) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, n.program, args...)
	cmd.Env = []string{"HOME=" + n.home, "PATH=" + os.Getenv("PATH")}
	return cmd
}

// freeAddress returns an address on loopback that was free a moment ago.
func freeAddress() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}
