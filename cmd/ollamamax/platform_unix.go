//go:build unix

package main

import (
	"os"
	"syscall"
)

// ownedBy reports whether a folder belongs to a user. It follows links.
func ownedBy(folder string, uid int) bool {
	info, err := os.Stat(folder)
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == uid
}
