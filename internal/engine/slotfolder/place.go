package slotfolder

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// Place is a folder that the node shares with an engine which it has not started, and the setting that names the folder.
type Place struct {
	Folder string
	// Setting is the path at which llama.cpp looks for its config.ini. Outside Windows, it is a link to config.
	Setting string
	// NeedsRoot says that only root can turn this place on or off.
	NeedsRoot bool

	config string // the file with the setting
}

// Account is a user of this machine.
type Account struct {
	Name string
	UID  int // 0 on Windows
}

// Shared returns the folder that `ollamamax cache on` has made, if this process may write there. Otherwise it returns "".
// The engine may be another user: give each new file the mode 0644, and never create or change the folder itself.
func Shared() string {
	environ := os.Environ()
	for _, p := range Places(homeOf(environ), environ) {
		if p.Usable() {
			return p.Folder
		}
	}
	return ""
}

// Usable reports whether the place is on, and this process may write there.
func (p Place) Usable() bool {
	return p.hasSetting(p.config) && mayWrite(p.Folder)
}

// Exists reports whether anything of the place is there for Off to remove.
func (p Place) Exists() bool {
	if entries, _ := os.ReadDir(p.Folder); slices.ContainsFunc(entries, savedByNode) {
		return true
	}
	return p.isLinked() || p.hasSetting(p.config) || p.hasSetting(p.Setting)
}

// Check returns an error if On would fail, or would take the place of a user's file. It changes nothing.
func (p Place) Check() error {
	if _, err := os.Lstat(p.Setting); err == nil && !p.isLinked() && !p.hasSetting(p.Setting) {
		return fmt.Errorf("%s %w", p.Setting, ErrTaken)
	}
	if _, err := os.Lstat(p.config); err == nil && !p.hasSetting(p.config) {
		return fmt.Errorf("%s has been modified: move it elsewhere", p.config)
	}
	if p.config != p.Setting && !p.isLinked() && p.hasSetting(p.Setting) {
		return fmt.Errorf("%s is no longer a symlink: run `ollamamax cache off` first", p.Setting)
	}
	return checkPath(runtime.GOOS, p.Folder)
}

// ErrTaken says that a user has a config.ini at the path which a place needs.
var ErrTaken = errors.New("was not created by OllamaMax")

// On makes the folder, for these two users only, and then the setting. It can be repeated, also with other users.
func (p Place) On(node, engine Account) error {
	if err := p.Check(); err != nil {
		return err
	}
	if err := p.make(node, engine); err != nil {
		return fmt.Errorf("create the KV cache folder: %w", err)
	}
	return nil
}

// Off removes the setting, and then the node's files and the folder. It returns the paths that stay because somebody
// else has written there. It can be repeated.
func (p Place) Off() (stay []string, err error) {
	kept, err := p.removeSetting()
	if err != nil {
		return nil, fmt.Errorf("remove the setting: %w", err)
	}
	if kept {
		stay = append(stay, p.Setting)
	}
	for range 2 { // a running node may finish one more file
		if err := p.removeFolder(); err != nil {
			return stay, fmt.Errorf("delete the KV cache files: %w", err)
		}
	}
	if _, err := os.Lstat(p.Folder); err == nil {
		stay = append(stay, p.Folder)
	}
	return stay, nil
}

// removeFolder deletes the node's files, and those folders of the place that are then empty.
func (p Place) removeFolder() error {
	entries, err := os.ReadDir(p.Folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if !savedByNode(e) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(p.Folder, e.Name())); err != nil {
			return err
		}
	}
	for _, folder := range []string{p.Folder, filepath.Dir(p.config), filepath.Dir(p.Setting)} {
		if info, err := os.Lstat(folder); err == nil && info.IsDir() {
			_ = os.Remove(folder) // fails if it has other files
		}
	}
	return nil
}

// removeSetting reports whether a user has added lines. These stay at the path where llama.cpp looks.
func (p Place) removeSetting() (kept bool, err error) {
	file := p.Setting
	if p.isLinked() {
		file = p.config
	}
	text, err := readConfig(file)
	if err != nil {
		return false, err
	}
	rest, has := p.cut(text)
	switch {
	case !has && !p.isLinked():
	case len(bytes.TrimSpace(rest)) > 0:
		kept, err = true, replace(p.Setting, rest)
	default:
		err = os.Remove(p.Setting)
	}
	if err != nil || p.config == p.Setting {
		return kept, err
	}
	if text, _ = readConfig(p.config); (file == p.config && text != nil) || bytes.Equal(text, configFor(p.Folder)) {
		err = os.Remove(p.config)
	}
	return kept, err
}

// replace replaces a file or a link by a file. llama.cpp finds it only when it is whole, and readable for all.
func replace(path string, text []byte) error {
	next := path + ".next"
	if err := atomicfile.WriteShared(next, text); err != nil {
		return err
	}
	if err := handOver(next); err != nil {
		return errors.Join(err, os.Remove(next))
	}
	return os.Rename(next, path)
}

// cut returns a config.ini without the lines that name this place, and whether it had them.
func (p Place) cut(text []byte) (rest []byte, found bool) {
	at := ourLines.FindSubmatchIndex(text)
	if at == nil || string(text[at[2]:at[3]]) != p.Folder {
		return text, false
	}
	return slices.Concat(text[:at[0]], text[at[1]:]), true
}

func (p Place) hasSetting(file string) bool {
	text, _ := readConfig(file) // a file that cannot be read is not ours
	_, has := p.cut(text)
	return has
}

// target returns the text of the link. The system follows it through the folder, which must exist and let the user in.
// Yet the file is outside the folder, where neither the engine nor the node can change what other users' programs read.
func (p Place) target() string { return p.Folder + "/../" + configName }

func (p Place) isLinked() bool {
	to, err := os.Readlink(p.Setting)
	return err == nil && to == p.target()
}

func savedByNode(e fs.DirEntry) bool {
	return strings.HasPrefix(e.Name(), Prefix) || strings.HasPrefix(e.Name(), Tag)
}
