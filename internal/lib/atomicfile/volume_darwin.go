package atomicfile

import "golang.org/x/sys/unix"

// KeepsRights reports whether the file system of a folder enforces permissions. On most external disks, macOS treats every user as the
// owner. If in doubt, it returns true.
func KeepsRights(folder string) bool {
	var volume unix.Statfs_t
	return unix.Statfs(folder, &volume) != nil || volume.Flags&unix.MNT_IGNORE_OWNERSHIP == 0
}
