package service

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Windows can rename a running program, but can neither replace nor delete it. So such a program is set aside under a name of its own,
// and is deleted later.

const (
	// copyMark ends the name of a file that CopyProgram puts beside its copy. RemoveFiles removes only a program with such a file.
	copyMark = ".installed-by-itself"

	oldSuffix = ".old"  // follows the program's name in that of a replaced program; versions up to 0.9.0 add nothing more
	newSuffix = ".new-" // follows it in the name of an unfinished copy
)

// CopyProgram copies the running program to the service's path. An error leaves the old program there.
func (s Service) CopyProgram() error {
	from, err := os.Executable()
	if err != nil {
		return err
	}
	if sameFile(from, s.Program) {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(s.Program), 0o755); err != nil {
		return fmt.Errorf("copy program: %w", err)
	}
	// A program that somebody else has put there gets no mark, so that RemoveFiles leaves it.
	if _, err := os.Lstat(s.Program); errors.Is(err, os.ErrNotExist) {
		if err := os.WriteFile(s.Program+copyMark, nil, 0o644); err != nil {
			return fmt.Errorf("copy program: %w", err)
		}
	}

	if err := copyFile(from, s.Program, 0o755); err != nil {
		return fmt.Errorf("copy program: %w", err)
	}
	return nil
}

// removeProgram removes the service's program if it has a copyMark.
func (s Service) removeProgram() error {
	if _, err := os.Stat(s.Program + copyMark); err != nil {
		s.discardOldPrograms()
		return nil
	}

	if _, err := setAside(s.Program); err != nil {
		return err
	}
	s.discardOldPrograms()
	if err := errors.Join(removeIfThere(s.Program), removeIfThere(s.Program+copyMark)); err != nil {
		return err
	}

	if runtime.GOOS == "windows" {
		// The program has a folder of its own there, which is removed only if it is empty.
		_ = sharedfile.Remove(filepath.Dir(s.Program))
	}
	return nil
}

// setAside frees the path of a program on Windows, and returns its new one. It returns "" if there was nothing to move.
func setAside(program string) (aside string, err error) {
	if _, err := os.Lstat(program); runtime.GOOS != "windows" || err != nil {
		return "", nil
	}
	aside = program + oldSuffix + "-" + rand.Text()[:8]
	return aside, sharedfile.Rename(program, aside)
}

// discardOldPrograms deletes the replaced programs and unfinished copies beside the service's program. One that still runs, such as this
// process or `logs --follow` in another terminal, moves to the temporary folder, which Windows cleans up.
// What cannot be deleted harms nothing, and the next installation tries again.
func (s Service) discardOldPrograms() {
	if runtime.GOOS != "windows" {
		return
	}

	name := filepath.Base(s.Program)
	for _, file := range filesWithPrefix(os.TempDir(), name+oldSuffix) {
		_ = sharedfile.Remove(file)
	}

	for _, file := range filesWithPrefix(filepath.Dir(s.Program), name+oldSuffix, name+newSuffix) {
		if sharedfile.Remove(file) == nil {
			continue
		}
		// A running program cannot move to another drive, and then waits where it is.
		moved := filepath.Join(os.TempDir(), name+oldSuffix+"-"+rand.Text()[:8])
		if sharedfile.Rename(file, moved) == nil {
			file = moved
		}
		_ = deleteAtBoot(file)
	}
}

// filesWithPrefix returns the paths of the files in a folder whose names begin with one of the prefixes.
func filesWithPrefix(folder string, prefixes ...string) (paths []string) {
	// A folder that cannot be read has nothing that could be deleted.
	entries, _ := sharedfile.ReadDir(folder)
	for _, e := range entries {
		for _, prefix := range prefixes {
			if e.Type().IsRegular() && strings.HasPrefix(e.Name(), prefix) {
				paths = append(paths, filepath.Join(folder, e.Name()))
			}
		}
	}
	return paths
}

// sameFile reports whether two paths lead to the same file.
func sameFile(a, b string) bool {
	one, err := os.Stat(a)
	if err != nil {
		return false
	}
	two, err := os.Stat(b)
	return err == nil && os.SameFile(one, two)
}

// copyFile replaces a file by a copy of another file. This works also while the old file is a running program.
func copyFile(from, to string, mode os.FileMode) error {
	in, err := sharedfile.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := os.CreateTemp(filepath.Dir(to), filepath.Base(to)+newSuffix)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	err = errors.Join(err, out.Chmod(mode), out.Sync(), out.Close())

	if err == nil {
		err = replaceProgram(to, out.Name())
	}
	if err != nil {
		return errors.Join(err, sharedfile.Remove(out.Name()))
	}
	return nil
}

// replaceProgram moves a file to the path of a program. After an error, the old program is still there.
func replaceProgram(program, replacement string) error {
	aside, err := setAside(program)
	if err != nil {
		return err
	}

	err = sharedfile.Rename(replacement, program)
	if err != nil && aside != "" {
		err = errors.Join(err, sharedfile.Rename(aside, program))
	}
	return err
}
