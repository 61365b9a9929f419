package cluster

import "errors"

// ErrOldRelease means that a peer runs the one release whose nodes cannot talk to those of later releases. Its text is the
// Why of such a member. It has the cause before the colon, and the remedy after it.
var ErrOldRelease = errors.New("it runs OllamaMax 56f18c2, which cannot talk to this version: install this version there, see docs/upgrade.md")

// RunsOldRelease reports whether the node cannot be heard because of its version.
func (n *Node) RunsOldRelease() bool { return n.Why == ErrOldRelease.Error() }
