package cluster

import "errors"

// OldRelease says for people what CauseOldRelease means.
const OldRelease = "it runs OllamaMax 56f18c2, which cannot talk to this version"

// ErrOldRelease means that a peer runs the one release whose nodes cannot talk to those of later releases.
var ErrOldRelease = errors.New(OldRelease + ": install this version there, see docs/upgrade.md")

// RunsOldRelease reports whether the node cannot be heard because of its version.
func (n *Node) RunsOldRelease() bool { return n.Cause == CauseOldRelease }
