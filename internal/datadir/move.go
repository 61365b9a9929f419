package datadir

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
)

// CheckMovable returns an error if Move, or the deletion of the old directory's files, would cost another node or a model.
func CheckMovable(from, to string) error {
	if hasSameIdentity(from, to) {
		return nil
	}
	if member.IsMember(from) && member.IsMember(to) {
		return fmt.Errorf("%s has another node than %s: rename the one that you do not want to keep, and run this command again", to, from)
	}

	// A member takes its repair along, but nobody would finish that of a node that has left its cluster.
	for _, dir := range []string{from, to} {
		if isRestoring(dir) && !member.IsMember(dir) {
			return fmt.Errorf("%s has the only copy of a model under repair: let its node finish the repair, "+
				"or rename that folder, and run this command again", dir)
		}
	}
	return nil
}

// Move moves a node, which must not run, from one data directory to another. Unlike TakeOver, it leaves the old directory in place, with
// everything but the membership, for the caller to clean up. It does nothing if from has no node.
//
// At every moment one of the directories has the whole node. After a crash, Move can be repeated in either direction.
func Move(from, to string) error {
	if from == to || !member.IsMember(from) {
		return nil
	}
	if err := CheckMovable(from, to); err != nil {
		return err
	}

	// The copy of an interrupted call is made again, in case the node has run since.
	err := copyNode(from, to)
	if err == nil {
		err = sharedfile.Remove(filepath.Join(from, member.File))
	}
	if err == nil {
		return nil
	}

	// The node will go on in the old directory, so the copy must not count as a member.
	if member.IsMember(from) {
		err = errors.Join(err, sharedfile.RemoveAll(filepath.Join(to, member.File)))
	}
	return fmt.Errorf("move the node from %s to %s: %w", from, to, err)
}
