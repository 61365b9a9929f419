package e2e

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// outputOf runs a program that must succeed.
func outputOf(t *testing.T, name string, args ...string) string {
	t.Helper()
	return outputWith(t, nil, name, args...)
}

// outputWith is outputOf with another environment than the test's own.
func outputWith(t *testing.T, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Env = env
	text, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, text)
	}
	return string(text)
}

func contentOf(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// rpmPayload returns the archive of files in an .rpm, which follows its headers.
func rpmPayload(t *testing.T, rpm []byte) []byte {
	t.Helper()
	for i := range rpm {
		if !bytes.HasPrefix(rpm[i:], []byte("\x1f\x8b\x08")) {
			continue
		}
		if r, err := gzip.NewReader(bytes.NewReader(rpm[i:])); err == nil {
			if payload, err := io.ReadAll(r); err == nil {
				return payload
			}
		}
	}
	t.Fatal("the .rpm has no payload")
	return nil
}

// knowsItsVersion checks the output of `ollamamax version` against the checkout's commit.
func knowsItsVersion(t *testing.T, said string) {
	t.Helper()
	commit := strings.TrimSpace(outputOf(t, "git", "rev-parse", "HEAD"))[:7]
	if !strings.Contains(said, "ollamamax 0.12.0-dev+"+commit) {
		t.Errorf("the program of %s says %q", commit, said)
	}
}

func TestThePackagesWorkOutsideTheCheckout(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	released(t)
	const name = "../dist/ollamamax-linux-amd64"
	unpacked := filepath.Join(t.TempDir(), "my downloads")
	outputOf(t, "sh", "-c", `mkdir "$0" && cp "$1.tar.gz" "$0"`, unpacked, name)
	user := reader{t: t, types: func(s step) (string, error) {
		if s.command == "./ollamamax demo" {
			worksOutsideTheCheckout(t, filepath.Join(unpacked, "ollamamax"), func(node string) {
				t.Run("shells", func(t *testing.T) { tryTheShells(t, name+".deb", node) })
			})
			return "", nil
		}
		return outputWith(t, []string{"HOME=" + unpacked, "PATH=/usr/bin:/bin"}, "sh", "-c", "cd; "+s.command), nil
	}}
	user.follow(steps(t, "install.md", "Run the demo", "Shell completion and the man page"))
	for _, file := range []string{"share/bash-completion/completions/ollamamax", "share/man/man1/ollamamax.1"} {
		if !bytes.Equal(contentOf(t, unpacked, ".local", file), contentOf(t, unpacked, file)) {
			t.Errorf("the program prints another %s than its archive has", file)
		}
	}

	// The three packages have the same files. So one demo and one set of shells stand for all of them.
	deb := t.TempDir()
	outputOf(t, testenv.Program(t, "dpkg-deb"), "-x", name+".deb", deb)
	rpm := rpmPayload(t, contentOf(t, name+".rpm"))
	for inArchive, inDeb := range map[string]string{
		"ollamamax": "bin/ollamamax",
		"share/bash-completion/completions/ollamamax":    "share/bash-completion/completions/ollamamax",
		"share/zsh/site-functions/_ollamamax":            "share/zsh/vendor-completions/_ollamamax",
		"share/fish/vendor_completions.d/ollamamax.fish": "share/fish/vendor_completions.d/ollamamax.fish",
	} {
		file := contentOf(t, unpacked, inArchive)
		if !bytes.Equal(file, contentOf(t, deb, "usr", inDeb)) || !bytes.Contains(rpm, file) || !bytes.Contains(rpm, []byte(inArchive+"\x00")) {
			t.Errorf("the packages differ in %s", inArchive)
		}
	}
	page := filepath.Join(deb, "usr/share/man/man1/ollamamax.1.gz")
	if outputOf(t, "gzip", "-dc", page) != string(contentOf(t, unpacked, "share/man/man1/ollamamax.1")) || !bytes.Contains(rpm, contentOf(t, page)) {
		t.Error("the packages differ in the man page")
	}
}

// worksOutsideTheCheckout runs the demo of a program, which is not on the PATH, for a user who has an Ollama with a model.
// It calls meanwhile with the URL of a node.
func worksOutsideTheCheckout(t *testing.T, ollamamax string, meanwhile func(node string)) {
	t.Helper()
	knowsItsVersion(t, outputOf(t, ollamamax, "version"))
	home, addr, tmp := t.TempDir(), freeAddr(t), filepath.Join(t.TempDir(), "it's temporary")
	outputOf(t, "mkdir", tmp)
	env := []string{"HOME=" + home, "TMPDIR=" + tmp, "OLLAMA_HOST=" + addr, "OLLAMA_MODELS=" + home + "/models", "OLLAMA_NO_CLOUD=1"}
	demo := func(path string) *program {
		args := append(append([]string{"-i", "-C", home, "PATH=" + path}, env...), ollamamax, "demo")
		return start(t, nil, "env", args...)
	}

	without := demo(tmp)
	<-without.exited
	eventually(t, "a person without Ollama hears what to do", func() bool {
		return strings.Contains(without.output.String(), "install it from https://ollama.com/download")
	})

	theirs := start(t, env, newest(t), "serve")
	eventually(t, "the person's Ollama answers", func() bool { return responds("http://" + addr + "/api/version") })
	create(t, "http://"+addr, "sentence", filepath.Join(engineDir(t), "noise.gguf")) // the demo has another model of this name
	eventually(t, "its log has the last request", func() bool { return strings.Contains(theirs.output.String(), `"/api/create"`) })
	requests, before := strings.Count(theirs.output.String(), "[GIN]"), stateOf(t, home)
	if before["/.ollama/id_ed25519"] == "" || len(before) < 10 {
		t.Fatalf("the person has no key or no model: %v", before)
	}

	takeUsualPorts(t)
	path := filepath.Dir(newest(t)) + ":/usr/bin:/bin"
	p := demo(path)
	waitForDemo(t, p)
	found := func(pattern, text string) string {
		t.Helper()
		match := regexp.MustCompile(pattern).FindStringSubmatch(text)
		if match == nil {
			t.Fatalf("no %s in:\n%s", pattern, text)
		}
		return match[1]
	}
	types := func(line string) string {
		t.Helper()
		return outputWith(t, append(env, "PATH="+path), "sh", "-c", line)
	}
	said := p.output.String()
	found(`(A cluster is a small village)`, types(found(`(?m)^  (curl .*"stream":false.*)$`, said)))
	found(`(noise):latest`, types(found(`works with it: (.*)`, said)))
	status := found(`See the cluster: (.*)`, said)
	found(`(3 nodes)`, types(status))
	// The advice of a command has the program's path and the node's address too.
	advice := types(strings.Replace(status, " status ", " user list ", 1))
	found(`(omx_)`, types(found("`([^`]* key create [^`]* --api [^`]*)`", advice)))
	meanwhile(found(`is ready at (\S+)`, said))

	if err := p.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if <-p.exited; p.err != nil {
		t.Errorf("the demo ended with %v", p.err)
	}
	if diff := cmp.Diff(before, stateOf(t, home)); diff != "" {
		t.Errorf("the demo has changed the person's files:\n%s", diff)
	}
	if left := stateOf(t, tmp); len(left) > 0 {
		t.Errorf("the demo has left %v behind", left)
	}
	if strings.Count(theirs.output.String(), "[GIN]") != requests || !responds("http://"+addr+"/api/version") {
		t.Errorf("the demo has asked or ended the person's Ollama:\n%s", theirs.output)
	}
}

// stateOf describes all that a folder contains, by path.
func stateOf(t *testing.T, folder string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.Walk(folder, func(path string, info fs.FileInfo, err error) error {
		if err != nil || path == folder {
			return err
		}
		text := fmt.Sprint(info.Mode(), info.ModTime())
		if info.Mode().IsRegular() {
			text += fmt.Sprintf(" %x", sha256.Sum256(contentOf(t, path)))
		}
		files[strings.TrimPrefix(path, folder)] = text
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
