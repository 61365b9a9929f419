//go:build unix

package main

import (
	"cmp"
	"fmt"
	"os"
	"syscall"
)

// becomeOwnerOf makes a process of root continue as the owner of a folder. A service could not open the files that root creates there.
func becomeOwnerOf(folder string) error {
	info, err := os.Stat(folder)
	if err != nil {
		// Whoever opens the folder next reports that.
		return nil
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || owner.Uid == 0 {
		return nil
	}

	// The user changes last, because only root may change its groups.
	if err := cmp.Or(syscall.Setgroups(nil), syscall.Setgid(int(owner.Gid)), syscall.Setuid(int(owner.Uid))); err != nil {
		return fmt.Errorf("continue as the owner of %s: %w: run the command as that user", folder, err)
	}
	return nil
}

// enableANSI does nothing, because terminals obey ANSI codes anyway.
func enableANSI(*os.File) {}
