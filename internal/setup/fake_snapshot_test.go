//go:build unix

package setup

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// snapshot is a fakePC at one moment. One that was taken during a command is what a kill would leave, because nothing is cleaned up then.
type snapshot struct {
	pc       pcState
	services []serviceState
	files    map[string]file
}

// file is a file or a folder.
type file struct {
	mode fs.FileMode
	text string
}

func (pc *fakePC) snapshot() snapshot {
	taken := snapshot{pc: pc.pcState, files: pc.files()}
	for _, s := range pc.services() {
		taken.services = append(taken.services, s.serviceState)
	}
	return taken
}

func (pc *fakePC) restore(to snapshot) {
	pc.pcState = to.pc
	for i, s := range pc.services() {
		s.serviceState = to.services[i]
	}

	current := pc.files()
	for path := range current {
		if _, stays := to.files[path]; !stays {
			pc.must(os.RemoveAll(path))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(to.files)) {
		switch want := to.files[path]; {
		case want == current[path]:
		case want.mode.IsDir():
			pc.must(errors.Join(os.MkdirAll(path, 0o700), os.Chmod(path, want.mode)))
		default:
			pc.must(errors.Join(os.WriteFile(path, []byte(want.text), 0o600), os.Chmod(path, want.mode)))
		}
	}
}

// files returns all files and folders by their paths.
func (pc *fakePC) files() map[string]file {
	files := map[string]file{}
	pc.must(filepath.Walk(pc.root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		f := file{mode: info.Mode()}
		if !info.IsDir() && info.Size() > 0 {
			f.text = textOf(path)
		}
		files[path] = f
		return nil
	}))
	return files
}
