//go:build unix

package folder

import (
	"os"
	"syscall"
)

// fileNumber returns the inode number of a file, or 0.
func fileNumber(file *os.File) uint64 {
	info, err := file.Stat()
	if err != nil {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}
