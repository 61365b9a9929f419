package api

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheJoinCommandsOpenTheNewMachineIfTheAskedOneIsOpen(t *testing.T) {
	const copied = `echo T | sudo "$(command -v ollamamax || echo ./ollamamax)" install --join -`
	open, closed := &cluster.Node{APIAddr: "192.0.2.1:11435"}, &cluster.Node{APIAddr: "127.0.0.1:11435"}
	onOllamasPort := &cluster.Node{APIAddr: "192.0.2.1:11434"}
	for asked, listen := range map[*cluster.Node]string{closed: "", nil: "", open: " --listen :11435", onOllamasPort: " --listen :11435"} {
		unix, windows := JoinCommands("T", asked)
		if unix != copied+listen || windows != `echo T | .\ollamamax.exe install --join -`+listen {
			t.Errorf("%v:\n%s\n%s", asked, unix, windows)
		}
	}
}

func TestTheJoinCommandFindsAProgramThatIsInstalledOrOnlyUnpacked(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs sh")
	}
	line, _ := JoinCommands("T", nil)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ollamamax"), []byte("#!/bin/sh\nread -r token; echo $token $*"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, at := range map[string]struct{ folder, path string }{"installed": {t.TempDir(), dir}, "unpacked": {dir, t.TempDir()}} {
		sh := exec.Command("/bin/sh", "-c", `sudo() { "$@"; }; `+line)
		sh.Dir, sh.Env = at.folder, []string{"PATH=" + at.path}
		if said, err := sh.CombinedOutput(); err != nil || string(said) != "T install --join -\n" {
			t.Errorf("%s: %v: %s", name, err, said)
		}
	}
}
