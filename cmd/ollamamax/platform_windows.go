package main

import (
	"os"
)

// ownedBy always returns true. It is only called for a folder in the installing user's profile, and on Windows install runs under that
// user's own account.
func ownedBy(string, int) bool { return true }

// becomeOwnerOf does nothing, because a new file on Windows inherits the rights of its folder.
func becomeOwnerOf(string) error { return nil }

// terminalPath opens this process's console, wherever standard input comes from.
const terminalPath = "CONIN$"

// claimTerminal always returns true, because Windows has no background jobs that share a console.
func claimTerminal(*os.File) bool { return true }

// hasInput always returns false. A console's input queue also holds mouse and window events, so its length does not show whether the user
// has typed.
func hasInput(*os.File) bool { return false }
