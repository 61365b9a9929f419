package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// dockerRootID is the unprivileged user of this machine who is root on a dockerHost.
const dockerRootID = 1_000_000

const (
	dockerPath   = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
	dockerSocket = "DOCKER_HOST=unix:///run/private-docker.sock"
)

// bootDocker is the first process of a dockerHost. With host networking, Docker needs no firewall rules.
const bootDocker = `set -e
hostname "$1"
mount --make-rprivate / && mount --bind "$0" "$0" && cd "$0"
mount -t proc proc proc && mount --rbind /dev dev && mount -t tmpfs run run
mount -t sysfs sysfs sys && mount --rbind /sys/fs/cgroup sys/fs/cgroup
echo root:x:0:0::/root:/bin/sh >etc/passwd && echo root:x:0: >etc/group
echo 127.0.0.1 localhost >etc/hosts && echo nameserver 127.0.0.1 >etc/resolv.conf
mkdir old && pivot_root . old && cd / && umount -l /old && mount --make-rshared /
echo isolated
dockerd --rootless --iptables=false --log-level warn --host "$DOCKER_HOST" --data-root /var/lib/docker &
wait`

// dockerHost is a machine with a real, rootless Docker engine. It has its own root folder, users, processes and network, so
// its commands cannot reach the developer's engine or a registry.
type dockerHost struct {
	t    *testing.T
	pid  string
	home string // where its commands run, as the test sees it
}

// dockerParts returns the folder that tools/containers.sh fills, or skips the test.
func dockerParts(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("OLLAMAMAX_DOCKER")
	if _, err := os.Stat(dir); err != nil {
		t.Skip("needs a private Docker engine: run `make field` as root on Debian")
	}
	return dir
}

// newDockerHost starts a machine at 10.11.43.NUMBER. Its home folder gets a copy of the files in downloads.
func (h *home) newDockerHost(name string, number int, downloads string) *dockerHost {
	t := h.t
	t.Helper()
	root := t.TempDir()
	outputOf(t, "chmod", "711", filepath.Dir(root))
	outputOf(t, "cp", "-a", dockerParts(t)+"/host/.", root)
	outputOf(t, "cp", "-RL", downloads+"/.", root+"/root")
	outputOf(t, "chown", "-hR", fmt.Sprintf("%d:%[1]d", dockerRootID), root)

	ids := []syscall.SysProcIDMap{{HostID: dockerRootID, Size: 65536}}
	log := &lockedBuffer{}
	first := exec.CommandContext(t.Context(), "sh", "-c", bootDocker, root, name)
	first.Dir, first.Env = "/", []string{dockerPath, dockerSocket, "HOME=/root", "XDG_RUNTIME_DIR=/run"}
	first.Stdout, first.Stderr = log, log
	first.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS,
		Credential: &syscall.Credential{}, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Pdeathsig: syscall.SIGKILL, // when the first process ends, the kernel ends all others
	}
	if err := first.Start(); err != nil {
		t.Fatalf("start %s in a user namespace: %v", name, err)
	}
	t.Cleanup(func() {
		_ = first.Wait() // the end of the test has killed it
		if t.Failed() {
			t.Logf("the Docker engine of %s wrote:\n%s", name, log)
		}
	})
	d := &dockerHost{t: t, pid: strconv.Itoa(first.Process.Pid), home: root + "/root"}
	h.connect(name, d.pid, number)
	// Before pivot_root, a command would still see this machine's files.
	eventually(t, name+" has its own root folder", func() bool { return strings.Contains(log.String(), "isolated\n") })
	d.awaits("docker version", "Server:")
	return d
}

// enter returns the arguments of nsenter that run a line in the machine's shell.
func (d *dockerHost) enter(line string) []string {
	return []string{
		"-t", d.pid, "-U", "-m", "-p", "-n", "-u",
		"env", "-i", "-C", "/root", "HOME=/root", dockerPath, dockerSocket, "sh", "-c", line,
	}
}

func (d *dockerHost) types(line string) (string, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", d.enter(line)...)
	cmd.WaitDelay = time.Second
	text, err := cmd.CombinedOutput()
	return string(text), err
}

func (d *dockerHost) must(line string) string {
	d.t.Helper()
	text, err := d.types(line)
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", line, err, text)
	}
	return strings.TrimSpace(text)
}

// awaits repeats a line until its output contains a text, and returns the output.
func (d *dockerHost) awaits(line, want string) (text string) {
	d.t.Helper()
	defer func() {
		if !strings.Contains(text, want) {
			d.t.Log(text)
		}
	}()
	patiently(d.t, line+" prints "+want, func() bool {
		text, _ = d.types(line) // it may fail until then
		return strings.Contains(text, want)
	})
	return text
}

// logContainersOnFailure must be deferred, because the machine is gone when the cleanup functions run.
func (d *dockerHost) logContainersOnFailure() {
	if d.t.Failed() {
		d.t.Log(d.types("docker compose logs --tail 40 ollamamax; docker compose logs --tail 10 ollama"))
	}
}

// packOllama writes the files of an image with the real Ollama of the tests, and with a slow model in /Modelfile.
func packOllama(t *testing.T, archive string) {
	t.Helper()
	root := t.TempDir()
	ollama, err := filepath.EvalSymlinks(newest(t))
	if err != nil {
		t.Fatal(err)
	}
	const script = `cp -a "$1/base/." "$0" && cd "$0" && cp "$2" usr/bin/ollama && cp -a "$(dirname "$2")"/../lib/*llama* usr/lib &&
		cp "$3" story.gguf && echo FROM /story.gguf >Modelfile && tar -cf "$4" .`
	outputOf(t, "sh", "-c", script, root, dockerParts(t), ollama, storyModel(t), archive)
}

// importOllama gives the archive of packOllama the name and the settings of Ollama's own image, which would need a registry.
func (d *dockerHost) importOllama(archive string) {
	d.t.Helper()
	name := yamlFile(d.t, d.home+"/compose.yaml")[0].Get("services.ollama.image").Str
	env := dockerPath + " HOME=/root OLLAMA_HOST=0.0.0.0:11434 OLLAMA_NO_CLOUD=1 " + strings.Join(exact, " ")
	d.must(fmt.Sprintf(`docker import -c 'ENTRYPOINT ["ollama"]' -c 'CMD ["serve"]' -c 'ENV %s' %s %s`, env, archive, name))
}
