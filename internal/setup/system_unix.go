//go:build unix

package setup

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"syscall"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Lock locks a file in a folder that only root can write, and that is emptied at boot.
func (theseServices) Lock() (unlock func(), err error) {
	return lockFile("/var/run/ollamamax-setup.lock")
}

func lockFile(path string) (unlock func(), err error) {
	file, err := sharedfile.OpenOrCreate(path)
	if err != nil {
		// Whoever cannot create the file cannot install either, and CheckInstallable says why.
		return func() {}, nil
	}

	// The last holder may have deleted the file after it was opened here, and a third command may have locked a new one.
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	locked, _ := file.Stat()
	current, _ := os.Stat(path)
	if err != nil || !os.SameFile(locked, current) {
		return nil, errors.Join(errLocked, file.Close())
	}

	return func() {
		// A file that stays locks nothing.
		_ = sharedfile.Remove(path)
		_ = file.Close()
	}, nil
}

// Home returns the folder only if it belongs to Ollama's group, because the installer adds the service to that one alone.
func (thisOllama) Home() string {
	account, accountErr := user.Lookup("ollama")
	group, groupErr := user.LookupGroup("ollama")
	if runtime.GOOS != "linux" || accountErr != nil || groupErr != nil {
		return ""
	}

	info, err := os.Stat(account.HomeDir)
	if err != nil || fmt.Sprint(info.Sys().(*syscall.Stat_t).Gid) != group.Gid {
		return ""
	}
	return account.HomeDir
}

// ownedBy reports whether a folder belongs to a user. It follows links.
func ownedBy(folder string, uid int) bool {
	info, err := os.Stat(folder)
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == uid
}
