package slotfolder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/windows"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Places returns the only place for the KV cache on Windows, which is llama.cpp's machine-wide configuration folder. The symlink that other
// systems use would need an administrator here, and a user's own configuration folder may be copied to a server.
func Places(_ string, environ []string) []Place {
	file := systemConfig(environ)
	if file == "" {
		return nil
	}
	return []Place{{Folder: filepath.Dir(file), Setting: file, configFile: file}}
}

// These are the parts of access control lists, in the Security Descriptor Definition Language (SDDL). All users must be able to read the
// config.ini and to see that the folder exists, or their llama.cpp would not start. %s stands for a user's SID.
const (
	// adminsHaveFullAccess begins a list that inherits nothing, and gives all rights to the system and the administrators.
	adminsHaveFullAccess = "D:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)"
	// allMaySeeFolder allows reading a folder's attributes and permissions, but not its list of files.
	allMaySeeFolder = "(A;;0x1200a0;;;WD)"
	allMayRead      = "(A;;FR;;;WD)"
	// userMayModify applies to a folder and its files. It does not allow deleting a file that has permissions of its own.
	userMayModify     = "(A;OICI;0x1301bf;;;%s)"
	userMayDelete     = "(A;;SD;;;%s)"
	userHasFullAccess = "(A;;FA;;;%s)"
)

// create makes the KV cache folder for the engine's user, and the config.ini that names it. The node needs no access of its own, because
// outside Linux, Choose requires that both run as the same user.
func (p Place) create(_, engine Account) error {
	engineID, _, _, err := windows.LookupSID("", engine.Name)
	if err != nil {
		return fmt.Errorf("find the user %s: %w", engine.Name, err)
	}
	if err := os.Mkdir(p.Folder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	// An error is ignored here: if the folder cannot be read, setting its permissions fails too.
	entries, _ := sharedfile.ReadDir(p.Folder)
	hasForeignFiles := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !savedByNode(e) })
	usedByOthers := hasForeignFiles && !p.hasSetting(p.configFile)
	if usedByOthers || !hasTrustedOwner(p.Folder, engineID) {
		return fmt.Errorf("%s belongs to another user: move it elsewhere", p.Folder)
	}
	if err := setRights(p.Folder, adminsHaveFullAccess+allMaySeeFolder+fmt.Sprintf(userMayModify, engineID)); err != nil {
		return err
	}

	if !p.hasSetting(p.configFile) {
		if err := replaceConfig(p.configFile, configFor(p.Folder)); err != nil {
			return err
		}
	}
	return setRights(p.configFile, adminsHaveFullAccess+allMayRead+fmt.Sprintf(userMayDelete, engineID))
}

// hasTrustedOwner reports whether a folder belongs to this user, the engine's user or the administrators. Any user can make a
// folder in ProgramData, and its owner can always change its permissions.
func hasTrustedOwner(folder string, engine *windows.SID) bool {
	rights, err := windows.GetNamedSecurityInfo(folder, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION)
	if err != nil {
		return false
	}
	owner, _, err := rights.Owner()
	if err != nil {
		return false
	}

	if me, err := windows.GetCurrentProcessToken().GetTokenUser(); err == nil && owner.Equals(me.User.Sid) {
		return true
	}
	return owner.Equals(engine) || owner.IsWellKnown(windows.WinBuiltinAdministratorsSid)
}

// setRights replaces the access control list of a file or a folder.
func setRights(path, sddl string) error {
	rights, err := windows.SecurityDescriptorFromString(sddl)
	if err != nil {
		return err
	}
	return atomicfile.SetRights(path, rights)
}

// handOver gives a config.ini to this user, and lets all others read it.
func handOver(file string) error {
	me, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return err
	}
	return setRights(file, adminsHaveFullAccess+allMayRead+fmt.Sprintf(userHasFullAccess, me.User.Sid.String()))
}

// mayWrite reports whether this process may create files in a folder. It tries to open the folder with that right.
func mayWrite(folder string) bool {
	name, err := windows.UTF16PtrFromString(folder)
	if err != nil {
		return false
	}

	const addFile = windows.FILE_WRITE_DATA
	const shared = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	h, err := windows.CreateFile(name, addFile, shared, nil, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	return err == nil && windows.CloseHandle(h) == nil
}
