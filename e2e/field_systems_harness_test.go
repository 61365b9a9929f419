package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// systemsDir returns the folder with Wine and qemu, or skips the test.
func systemsDir(t *testing.T) string {
	t.Helper()
	fieldDir(t)
	dir := os.Getenv("OLLAMAMAX_SYSTEMS")
	if _, err := os.Stat(filepath.Join(dir, "qemu-aarch64")); err != nil {
		t.Skip("needs Wine and qemu, which `make field` gets on x86_64 with apt-get")
	}
	return dir
}

// crossBuild builds a package for another system, such as GOOS=windows.
func crossBuild(t *testing.T, system, pkg, file string) string {
	t.Helper()
	build := exec.Command("go", "build", "-trimpath", "-ldflags", "-s -w", "-o", file, pkg)
	build.Env = append(os.Environ(), system)
	if text, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s for %s: %v\n%s", pkg, system, err, text)
	}
	return file
}

// launcher writes a script that runs a command with the script's arguments, and returns its path.
func launcher(t *testing.T, command ...string) string {
	t.Helper()
	text := "#!/bin/sh\nexec"
	for _, word := range command {
		text += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	file := filepath.Join(t.TempDir(), "run")
	if err := os.WriteFile(file, []byte(text+` "$@"`), 0o755); err != nil {
		t.Fatal(err)
	}
	return file
}

// underQemu returns a script that runs the arm64 build.
func underQemu(t *testing.T) string {
	t.Helper()
	program := crossBuild(t, "GOARCH=arm64", "../cmd/ollamamax", filepath.Join(t.TempDir(), "ollamamax"))
	return launcher(t, "env", "-i", "HOME="+homeDir(t), filepath.Join(systemsDir(t), "qemu-aarch64"), program)
}

// wine is a Windows machine. It sees the temporary folders of the test under their own paths, and has the test's network.
type wine struct {
	run   string // a script that runs a program of Windows
	drive string // C:
	// folder has ollamamax.exe and fakeengine.exe, and is the current one.
	folder string
}

func startWine(t *testing.T) wine {
	t.Helper()
	home := t.TempDir()
	w := wine{drive: filepath.Join(home, ".wine", "drive_c"), folder: t.TempDir()}
	crossBuild(t, "GOOS=windows", "../cmd/ollamamax", filepath.Join(w.folder, "ollamamax.exe"))
	crossBuild(t, "GOOS=windows", "../internal/engine/enginetest/fakeengine", filepath.Join(w.folder, "fakeengine.exe"))
	const enter = `mkdir -p "$0$1" "$2/user/0" && mount --rbind "$1" "$0$1" && mount --bind "$2" "$0/run" &&
		mount --rbind /dev "$0/dev" && mount --rbind /proc "$0/proc" && shift 2 && exec "$@"`
	root := filepath.Join(systemsDir(t), "wine")
	inRoot := launcher(t, "unshare", "--mount", "sh", "-c", enter, root, os.TempDir(), home,
		"env", "-i", "HOME="+home, "XDG_RUNTIME_DIR=/run/user/0", "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml=",
		"unshare", "--root", root, "--wd", w.folder)
	if err := os.Mkdir(filepath.Dir(w.drive), 0o700); err != nil {
		t.Fatal(err)
	}
	start(t, nil, inRoot, "/usr/lib/wine/wineserver64", "--foreground", "--persistent") // its end is the end of all programs of Windows
	eventually(t, "Wine's server listens", func() bool {
		sockets, _ := filepath.Glob(filepath.Join(home, "user", "0", "*", "server-*", "socket")) // the pattern is well-formed
		return len(sockets) > 0
	})
	w.run = launcher(t, inRoot, "/usr/lib/wine/wine64")
	w.types(t, "ver") // the first program sets Windows up
	return w
}

// types runs a line in cmd.exe, which must succeed, and returns its output.
func (w wine) types(t *testing.T, line string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	output, err := os.Create(filepath.Join(t.TempDir(), "output")) // no pipe: Wine's services would keep it open
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd := exec.CommandContext(ctx, w.run, "cmd", "/c", line)
	cmd.Stdout, cmd.Stderr = output, output
	failure := cmd.Run()
	text, err := os.ReadFile(output.Name())
	if failure != nil || err != nil {
		t.Fatalf("%s: %v %v\n%s", line, failure, err, text)
	}
	return string(text)
}

// write writes a file on C:.
func (w wine) write(t *testing.T, path, text string) {
	t.Helper()
	file := filepath.Join(w.drive, path)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
