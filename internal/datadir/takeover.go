package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/member"
)

// TakeOver moves a node, which must not run, from one data directory to another. It stays the same member of the same cluster. Models stay
// where they are. The old directory gets another name, which TakeOver returns: two nodes with one identity would harm their cluster. It is
// safe to repeat after a crash.
func TakeOver(from, to string) (kept string, err error) {
	if !sameNode(from, to) {
		if member.IsMember(to) { // of a service that was here before
			return "", fmt.Errorf(
				"%s and %s both belong to a cluster: rename the one that you do not want to keep, and run this command again", from, to)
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

// sameNode reports whether two data directories belong to the same member.
func sameNode(a, b string) bool {
	one, err := os.ReadFile(filepath.Join(a, member.IdentityFile))
	if err != nil || !member.IsMember(b) {
		return false
	}
	other, err := os.ReadFile(filepath.Join(b, member.IdentityFile))
	return err == nil && bytes.Equal(one, other)
}

func copyNode(from, to string) error {
	if _, err := consensus.HasState(filepath.Join(from, member.RaftFolder)); err != nil { // the node is running
		return err
	}
	file, err := os.ReadFile(filepath.Join(from, member.File))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	_ = protect(to)                                                  // before the secrets come; the node warns at its start
	for _, name := range append([]string{member.File}, lasting...) { // left by a non-member, or by an interrupted copy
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
	return atomicfile.Write(filepath.Join(to, member.File), file) // written last: it marks the copy as complete
}
