package lend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// HeadOllama returns the path of an Ollama whose llama-server can use the loans at the given addresses, which are separated by
// commas. It also returns that server's GPUs. Ollama's own llama-server cannot use loans, but that of llama.cpp's releases can.
// Ollama looks for llama-server only beside its own binary. So if necessary, HeadOllama copies Ollama into the folder, with a link
// to the other llama-server's folder.
func HeadOllama(ctx context.Context, ollama, folder, loans string) (command string, gpus []cluster.GPU, err error) {
	binary, err := realPath(ollama)
	if err != nil {
		return "", nil, fmt.Errorf("find Ollama: %w", err)
	}
	failure := errors.New("none was found")
	for _, own := range besideOllama(binary, "llama-server") {
		if gpus, failure = canBorrow(ctx, own, loans); failure == nil {
			return ollama, gpus, nil
		}
	}
	others := []string{"llama-server"} // on the PATH
	if server := Find(ollama); server != "" {
		others = append(others, filepath.Join(filepath.Dir(server), "llama-server"))
	}
	for _, other := range others {
		server, err := exec.LookPath(other)
		if err != nil {
			continue
		}
		if gpus, failure = canBorrow(ctx, server, loans); failure == nil {
			command, err = copyOllama(binary, server, folder)
			return command, gpus, err
		}
	}
	return "", nil, fmt.Errorf(
		"no llama-server here can use the memory of other nodes (%w): install the same llama.cpp release as on the worker nodes, in a folder on OllamaMax's PATH",
		failure)
}

// CanHeadWithPatches reports whether an Ollama's own llama-server has both Ollama's patches and the library for loans. The published
// one lacks the library. With both, a split can use the files that only Ollama reads.
func CanHeadWithPatches(ollama string) bool {
	binary, err := realPath(ollama)
	if err != nil {
		return false
	}
	for _, server := range besideOllama(binary, "llama-server") {
		files := func(pattern string) []string {
			found, _ := filepath.Glob(filepath.Join(filepath.Dir(server), pattern)) // a strange name finds nothing
			return found
		}
		if len(files("*ggml-rpc.*")) > 0 &&
			slices.ContainsFunc(slices.Concat(files("libllama.*"), files("llama.dll"), []string{server}), patched) {
			return true
		}
	}
	return false
}

// patched reports whether a program or a library has the name of the variable that switches Ollama's patches off.
func patched(path string) bool {
	const maxProgram = 64 << 20 // bytes
	data, err := bounded.ReadFile(path, maxProgram)
	return err == nil && bytes.Contains(data, []byte("OLLAMA_LLAMA_CPP_COMPAT"))
}

// realPath returns the file that a command runs. A service on Windows may be unable to follow links above a user's Ollama; that is
// no error.
func realPath(command string) (string, error) {
	path, err := exec.LookPath(command)
	if err != nil {
		return "", err
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real, nil
	}
	return path, nil
}

// besideOllama returns where an Ollama looks for one of its programs.
func besideOllama(binary, program string) (paths []string) {
	for _, folder := range []string{"../lib/ollama", "lib/ollama", "."} {
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(binary), folder, program)); err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// canBorrow returns why a llama-server cannot use loans: it lacks the library for that, or another version of llama.cpp is at the
// other end. It also returns its GPUs, the one with the most free memory first.
func canBorrow(ctx context.Context, server, loans string) ([]cluster.GPU, error) {
	ctx, cancel := context.WithTimeout(ctx, maxWaiting)
	defer cancel()
	cmd := exec.CommandContext(ctx, server, "--list-devices") // connects to the loans
	cmd.Env = append(cmd.Environ(), "LLAMA_ARG_RPC="+loans, "GGML_NO_BACKTRACE=1")
	said, err := bounded.CombinedOutput(cmd)
	if err == nil {
		return asGPUs(usable(string(said))), nil
	}
	lines := strings.Split(strings.TrimSpace(string(said)), "\n")
	return nil, fmt.Errorf("%w: %.200s", err, lines[len(lines)-1])
}

// copyOllama makes folder/bin/ollama, unless it is there already, and folder/lib/ollama, a link to the folder of the llama-server.
func copyOllama(binary, server, folder string) (string, error) {
	server, err := filepath.Abs(server)
	if err != nil {
		return "", err
	}
	command, link := filepath.Join(folder, "bin", filepath.Base(binary)), filepath.Join(folder, "lib", "ollama")
	if err := errors.Join(os.MkdirAll(filepath.Dir(command), 0o700), os.MkdirAll(filepath.Dir(link), 0o700)); err != nil {
		return "", err
	}
	if to, err := os.Readlink(link); err != nil || to != filepath.Dir(server) {
		_ = os.Remove(link) // of an earlier version; linkFolder reports a failure
		if err := linkFolder(filepath.Dir(server), link); err != nil {
			return "", err
		}
	}
	now, err := os.Stat(binary)
	if err != nil {
		return "", err
	}
	if had, err := os.Stat(command); err == nil && had.Size() == now.Size() && had.ModTime().Equal(now.ModTime()) {
		return command, nil
	}
	_ = os.Remove(command) // an earlier version that still runs cannot be overwritten
	data, err := os.ReadFile(binary)
	if err == nil {
		err = os.WriteFile(command, data, 0o700)
	}
	if err == nil {
		err = os.Chtimes(command, time.Time{}, now.ModTime()) // last, so that half a copy is made anew
	}
	if err != nil {
		return "", fmt.Errorf("copy Ollama: %w", err)
	}
	return command, nil
}
