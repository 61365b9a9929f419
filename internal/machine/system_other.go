//go:build !windows

package machine

func withWindows(s System) System { return s }

// programFolders returns the beginnings of a program's path: none for the PATH, and the folder of Linux inside Windows (WSL).
func programFolders() []string { return []string{"", "/usr/lib/wsl/lib/"} }
