package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/atomicfile"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lend"
	"github.com/ollamamax/ollamamax/internal/member"
)

// Files and folders of a data directory that more than one place names.
const (
	identityFile   = member.IdentityFile
	membershipFile = member.File
	raftFolder     = member.RaftFolder
	peersFolder    = "peers" // what each of them told last
)

// openDataDir makes the data directory if it is missing. A node that was here before starts also while the disk is full.
func openDataDir(dir string, log *slog.Logger) error {
	err := writable(dir)
	if err == nil || atomicfile.DiskFull(err) {
		protectSecrets(dir, log)
	}
	if _, missing := os.Stat(filepath.Join(dir, identityFile)); missing != nil || !atomicfile.DiskFull(err) {
		return err
	}
	log.Error("the disk of the data directory is full: prompts are answered, and nothing new can be kept until there is room", "data_dir", dir)
	return nil
}

// writable tries to write, so that a node fails at its start and not at the first thing that it has to keep.
func writable(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make data directory: %w: name another with --data-dir", err)
	}
	f, err := os.CreateTemp(dir, ".writable-")
	if err != nil {
		return fmt.Errorf("write to data directory: %w: make it writable, or name another with --data-dir", err)
	}
	_, err = io.WriteString(f, "x")
	err = errors.Join(err, f.Close(), os.Remove(f.Name()))
	if err != nil {
		return fmt.Errorf("write to data directory: %w: is the disk full?", err)
	}
	return nil
}

// nextBoot numbers this start of the node: greater than all before, also after a restored backup.
func nextBoot(dir string, now time.Time) (uint64, error) {
	path := filepath.Join(dir, "boot")
	var last uint64
	if data, err := atomicfile.Read(path); err == nil {
		last, _ = strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64) // damaged: the clock takes over
	}
	boot := max(last+1, uint64(now.UnixMilli()))
	return boot, atomicfile.Write(path, []byte(strconv.FormatUint(boot, 10)+"\n"))
}

// lasting are the files and folders of a data directory that a node cannot make again.
var lasting = []string{
	identityFile, raftFolder, raftFolder + "-old", "boot", ledgerDir, peersFolder, heldFile, lentFile, faultsFile, versionsFile, forecastsFile,
	"tls.crt", "tls.key",
}

// Files returns the names of a node's files and folders in its data directory, without its models.
func Files() []string {
	return append([]string{membershipFile, addressFile, "run", "secret", "engine.json", "spool", splitDir, lend.Folder, remediesFile, identityFile + ".next"}, lasting...)
}

// Foreign returns the name of something in a folder that no node makes; "" if there is nothing such.
func Foreign(folder string) string {
	entries, _ := os.ReadDir(folder)                 // none: there is no folder yet
	known := append(Files(), "models", "lost+found") // the engine's, and a disk's
	for _, e := range entries {
		if !slices.Contains(known, e.Name()) {
			return e.Name()
		}
	}
	return ""
}

// EndOrphan ends the engine that a killed node of a data directory has left behind, for one that is
// not started again.
func EndOrphan(dataDir string, log *slog.Logger) error {
	return errors.Join(engine.EndOrphan(dataDir, log), lend.EndOrphans(dataDir, log), endSplitOrphans(dataDir, log))
}

// TakeOver moves a node, which must not run, from one data directory to another. It stays the same member of the same cluster. Models stay where they are.
// The old directory gets another name, which TakeOver returns: two nodes with one identity would harm their cluster. After a crash it may be repeated.
func TakeOver(from, to string) (kept string, err error) {
	if !sameNode(from, to) {
		if member.IsMember(to) { // of a service that was here before
			return "", fmt.Errorf("%s and %s both have a place in a cluster: rename the one that you do not want to go on with, and type this again", from, to)
		}
		if err := copyNode(from, to); err != nil {
			return "", fmt.Errorf("take over %s: %w", from, err)
		}
	}
	for n := 1; ; n++ {
		kept = fmt.Sprintf("%s.moved-%d", from, n)
		if _, err := os.Lstat(kept); errors.Is(err, os.ErrNotExist) {
			return kept, os.Rename(from, kept)
		}
	}
}

// sameNode tells whether two data directories are of one member.
func sameNode(a, b string) bool {
	one, err := os.ReadFile(filepath.Join(a, identityFile))
	if err != nil || !member.IsMember(b) {
		return false
	}
	other, err := os.ReadFile(filepath.Join(b, identityFile))
	return err == nil && bytes.Equal(one, other)
}

func copyNode(from, to string) error {
	if _, err := consensus.HasState(filepath.Join(from, raftFolder)); err != nil { // it runs
		return err
	}
	file, err := os.ReadFile(filepath.Join(from, membershipFile))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	_ = protect(to)                                                     // before the secrets come; the node warns at its start
	for _, name := range append([]string{membershipFile}, lasting...) { // of a node that is no member, or of half a copy
		if err := os.RemoveAll(filepath.Join(to, name)); err != nil {
			return err
		}
	}
	for _, name := range lasting {
		source := filepath.Join(from, name)
		info, err := os.Stat(source)
		switch {
		case errors.Is(err, os.ErrNotExist):
			continue
		case err == nil && info.IsDir():
			err = os.CopyFS(filepath.Join(to, name), os.DirFS(source))
		case err == nil:
			var data []byte
			if data, err = os.ReadFile(source); err == nil {
				err = atomicfile.Write(filepath.Join(to, name), data)
			}
		}
		if err != nil {
			return err
		}
	}
	return atomicfile.Write(filepath.Join(to, membershipFile), file) // last: before it, all else counts as half a copy
}
