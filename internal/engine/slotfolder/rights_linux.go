package slotfolder

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// letIn lets only two users into a folder that the engine owns. It uses an access list, because a group may have more
// members: Ollama's installer adds the user to the group ollama. New files inherit the list, whatever the umask is.
func letIn(folder string, node, engine Account) error {
	list := accessList(min(node.UID, engine.UID), max(node.UID, engine.UID))
	for _, name := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		if node.UID == engine.UID {
			_ = unix.Removexattr(folder, name) // fails if there is none
		} else if err := unix.Setxattr(folder, name, list, 0); err != nil {
			return fmt.Errorf("set the ACL of %s: %w: enable ACLs (mount option acl) on its file system", folder, err)
		}
	}
	if node.UID == engine.UID {
		return os.Chmod(folder, 0o700)
	}
	return nil
}

// accessList returns a list with all rights for the owner and these users, in the form of linux/posix_acl_xattr.h.
func accessList(users ...int) []byte {
	const version, all, nobody = 2, 7, math.MaxUint32
	const owner, user, group, mask, other = 0x01, 0x02, 0x04, 0x10, 0x20
	list := binary.LittleEndian.AppendUint32(nil, version)
	add := func(tag, rights uint16, id uint32) {
		list = binary.LittleEndian.AppendUint16(list, tag)
		list = binary.LittleEndian.AppendUint16(list, rights)
		list = binary.LittleEndian.AppendUint32(list, id)
	}
	add(owner, all, nobody)
	for _, id := range users {
		add(user, all, uint32(id))
	}
	add(group, 0, nobody)
	add(mask, all, nobody)
	add(other, 0, nobody)
	return list
}
