//go:build unix

package slotfolder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Places returns the places for the engines of a user: first the user's own, then that of the whole machine. If both
// are on, llama.cpp uses the first one.
func Places(home string, environ []string) []Place {
	own, all := filepath.Join(home, ".cache"), "/var/cache"
	if runtime.GOOS == "darwin" { // Time Machine leaves these out
		own, all = filepath.Join(home, "Library", "Caches"), "/Library/Caches"
	}
	machine := placeIn(all, systemConfig(environ))
	machine.NeedsRoot = true
	if !filepath.IsAbs(home) {
		return []Place{machine}
	}
	settings := configHome([]string{"HOME=" + home, homeVariable() + "=" + lookup(environ, homeVariable())})
	return []Place{placeIn(own, configIn(settings)), machine}
}

func placeIn(caches, setting string) Place {
	base := filepath.Join(caches, "ollamamax")
	return Place{Folder: filepath.Join(base, Name), Setting: setting, config: filepath.Join(base, configName)}
}

func (p Place) make(node, engine Account) error {
	base := filepath.Dir(p.config)
	if err := makeOpen(base); err != nil {
		return err
	}
	if info, err := os.Lstat(base); err != nil || ownerOf(info) != os.Geteuid() { // all may write in /Library/Caches
		return fmt.Errorf("%s belongs to another user: remove it", base)
	}
	if err := os.Mkdir(p.Folder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, err := os.Lstat(p.Folder); err != nil || !info.IsDir() {
		return fmt.Errorf("%s is a symlink or a file, not a folder: remove it", p.Folder)
	}
	// The engine owns the folder, so nothing changes for it when the node's user is removed.
	if err := errors.Join(os.Chown(p.Folder, engine.UID, -1), letIn(p.Folder, node, engine)); err != nil {
		_ = os.Remove(p.Folder) // if it is new
		return err
	}
	if !p.hasSetting(p.config) {
		if err := replace(p.config, configFor(p.Folder)); err != nil {
			return err
		}
	}
	if err := errors.Join(os.Chmod(p.config, 0o644), makeOpen(filepath.Dir(p.Setting))); err != nil || p.isLinked() {
		return err
	}
	return os.Symlink(p.target(), p.Setting)
}

// makeOpen makes a folder that all may read, whatever the umask is. A folder that exists stays as it is.
func makeOpen(folder string) error {
	if _, err := os.Stat(folder); err == nil {
		return nil
	}
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	return os.Chmod(folder, 0o755)
}

// handOver gives a file that root has written to the owner of its folder.
func handOver(file string) error {
	info, err := os.Stat(filepath.Dir(file))
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	return os.Lchown(file, ownerOf(info), -1)
}

func ownerOf(info fs.FileInfo) int {
	if stat, is := info.Sys().(*syscall.Stat_t); is {
		return int(stat.Uid)
	}
	return -1
}

func mayWrite(folder string) bool {
	return unix.Access(folder+"/.", unix.R_OK|unix.W_OK|unix.X_OK) == nil
}
