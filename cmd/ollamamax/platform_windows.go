package main

import (
	"os"

	"golang.org/x/sys/windows"
)

// becomeOwnerOf does nothing, because a new file on Windows inherits the rights of its folder.
func becomeOwnerOf(string) error { return nil }

// terminalPath opens this process's console, wherever standard input comes from.
const terminalPath = "CONIN$"

// claimTerminal always returns true, because Windows has no background jobs that share a console.
func claimTerminal(*os.File) bool { return true }

// hasInput always returns false. A console's input queue also holds mouse and window events, so its length does not show whether the user
// has typed.
func hasInput(*os.File) bool { return false }

// enableANSI has the classic console obey ANSI codes, which it would otherwise print. The mode belongs to the window, so it covers standard
// error too. It stays on, as after the ollama command.
func enableANSI(out *os.File) {
	// Both calls fail for a file or a pipe.
	var mode uint32
	_ = windows.GetConsoleMode(windows.Handle(out.Fd()), &mode)
	_ = windows.SetConsoleMode(windows.Handle(out.Fd()), mode|windows.ENABLE_PROCESSED_OUTPUT|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING)
}
