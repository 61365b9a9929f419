package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// These tests have no container engine. They do its work with namespaces: a root folder, mounts, a user and an environment.

// unpacked is the layers of an image in a folder, with its settings.
type unpacked struct {
	root, user, folder        string
	tags                      []string
	env, entrypoint, commands []string
	healthCheck, volumes      []string
	mounts                    []mount // that it always needs
}

type mount struct {
	from, to string
	readOnly bool
}

// released returns a folder with the files of `make package` that the guide for containers uses.
func released(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"ollamamax-linux-" + runtime.GOARCH + ".image.tar", "compose.yaml", "kubernetes.yaml", chartFile} {
		file, err := filepath.Abs("../dist/" + name)
		if err == nil {
			_, err = os.Stat(file)
		}
		if err != nil {
			testenv.Missing(t, "the packages in dist/", "run `make package`")
		}
		err = os.Symlink(file, filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// openFolder returns an empty folder that every user may read.
func openFolder(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	outputOf(t, "chmod", "755", dir)
	return dir
}

func textsOf(list gjson.Result) (all []string) {
	for _, one := range list.Array() {
		all = append(all, one.String())
	}
	return all
}

// unpackImage reads a file for `docker load` with tar alone.
func unpackImage(t *testing.T, file string) unpacked {
	t.Helper()
	parts := t.TempDir()
	outputOf(t, "tar", "-xf", file, "-C", parts)
	manifest := gjson.Parse(outputOf(t, "cat", parts+"/manifest.json")).Get("0")
	config := gjson.Get(outputOf(t, "cat", filepath.Join(parts, manifest.Get("Config").Str)), "config")
	i := unpacked{
		root: openFolder(t), tags: textsOf(manifest.Get("RepoTags")), user: config.Get("User").Str, folder: config.Get("WorkingDir").Str,
		env: textsOf(config.Get("Env")), entrypoint: textsOf(config.Get("Entrypoint")), commands: textsOf(config.Get("Cmd")),
		healthCheck: textsOf(config.Get("Healthcheck.Test")), volumes: textsOf(config.Get("Volumes.@keys")),
	}
	for _, layer := range textsOf(manifest.Get("Layers")) {
		outputOf(t, "tar", "--numeric-owner", "-xpf", filepath.Join(parts, layer), "-C", i.root)
	}
	return i
}

// ollamaImage stands in for Ollama's own image: the real Ollama of the tests, with that image's settings.
func ollamaImage(t *testing.T) unpacked {
	t.Helper()
	i := unpacked{
		root: openFolder(t), user: "0:0", folder: "/", entrypoint: []string{newest(t)}, commands: []string{"serve"},
		env: []string{"PATH=/usr/bin:/bin", "HOME=/root", "OLLAMA_HOST=0.0.0.0:11434", "OLLAMA_NO_CLOUD=1", "LLAMA_ARG_THREADS=1", "GIN_MODE=release"},
	}
	outputOf(t, "mkdir", "-m", "1777", i.root+"/tmp")
	for _, dir := range []string{"/usr", "/bin", "/lib", "/lib64", engineDir(t)} {
		if _, err := os.Stat(dir); err == nil {
			i.mounts = append(i.mounts, mount{dir, dir, true})
		}
	}
	return i
}

// container is an image in the namespaces of a process.
type container struct {
	unpacked
	*program
	t   *testing.T
	pid string
}

// run starts a container. The caller has changed the image's settings as its file says.
func (h *home) run(pid string, i unpacked, readOnly bool, mounts ...mount) *container {
	h.t.Helper()
	mounts = slices.Concat(i.mounts, mounts)
	script := []string{"cd " + i.root, "mkdir -p proc sys dev etc"}
	for _, m := range mounts {
		script = append(script, fmt.Sprintf("if [ -d %s ]; then mkdir -p .%s; else touch .%[2]s; fi", m.from, m.to))
	}
	if readOnly {
		script = append(script, "mount --bind -o ro . .", "cd "+i.root)
	}
	script = append(script, "mount -t proc proc proc", "mount -t sysfs -o ro sysfs sys", "mount --rbind /dev dev")
	for _, m := range mounts {
		script = append(script, fmt.Sprintf("mount --bind -o %s %s .%s", map[bool]string{true: "ro", false: "rw"}[m.readOnly], m.from, m.to))
	}
	h.within(pid, strings.Join(script, " && "))
	c := &container{unpacked: i, t: h.t, pid: pid}
	c.program = start(h.t, nil, "nsenter", c.inside(slices.Concat(i.entrypoint, i.commands))...)
	return c
}

// inside returns the arguments of nsenter that run a command in the container. A later variable replaces an earlier one.
func (c *container) inside(command []string) []string {
	uid, gid, _ := strings.Cut(c.user, ":")
	return slices.Concat([]string{"-t", c.pid, "-n", "-u", "-m", "env", "-i"}, c.env,
		[]string{"unshare", "--root", c.root, "--wd", c.folder, "--setgid", gid, "--setuid", uid}, command)
}

func (c *container) exec(command string) (string, error) {
	text, err := exec.CommandContext(c.t.Context(), "nsenter", c.inside(strings.Fields(command))...).CombinedOutput()
	return string(text), err
}

// must waits until a command succeeds in the container, and returns its output.
func (c *container) must(command string) (text string) {
	c.t.Helper()
	var err error
	defer func() {
		if err != nil {
			c.t.Log(text)
		}
	}()
	patiently(c.t, command, func() bool { text, err = c.exec(command); return err == nil })
	return text
}

// patiently is eventually for a question that costs a process.
func patiently(t *testing.T, what string, ok func() bool) {
	t.Helper()
	eventually(t, what, func() bool {
		if ok() {
			return true
		}
		time.Sleep(500 * time.Millisecond)
		return false
	})
}

// yamlFile returns the documents of a YAML file, as JSON.
func yamlFile(t *testing.T, file string) (documents []gjson.Result) {
	t.Helper()
	for text := range strings.SplitSeq(outputOf(t, "cat", file), "\n---\n") {
		data, err := yaml.YAMLToJSON([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		documents = append(documents, gjson.ParseBytes(data))
	}
	return documents
}

// containerGuide returns the lines of docs/containers.md and of the chart's README that these machines type, without those that need a real
// Docker or Kubernetes.
func containerGuide(t *testing.T, machines ...string) []step {
	t.Helper()
	all := slices.Concat(steps(t, "containers.md"), steps(t, "../deploy/helm/ollamamax/README.md"))
	for i := range all {
		all[i].command = strings.ReplaceAll(all[i].command, "amd64", runtime.GOARCH)
		switch other := all[i].machine; {
		case !slices.Contains([]string{"studio", "tower", "laptop", "server"}, other):
			t.Errorf("%s: no test follows the lines of %s", all[i].place, other)
		case !slices.Contains(machines, other), all[i].section == composeUpgrade, all[i].section == composeBackup:
			leftToAnotherTest(all[i])
		case slices.Contains([]string{helmInstall, helmScale, helmUpdate, manifestUpdate}, all[i].section):
			leftToAnotherTest(all[i])
		}
	}
	return slices.DeleteFunc(all, func(s step) bool { return *s.followed })
}

// inFolder runs a line in a shell.
func inFolder(dir, line string) (string, error) {
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir = dir
	text, err := cmd.CombinedOutput()
	return string(text), err
}
