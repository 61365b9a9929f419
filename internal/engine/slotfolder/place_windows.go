package slotfolder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/windows"
)

// Places returns the one place of Windows, which is llama.cpp's own folder for all users. A link would need an
// administrator, and a user's own folder of settings may be copied to a server.
func Places(_ string, environ []string) []Place {
	file := systemConfig(environ)
	if file == "" {
		return nil
	}
	return []Place{{Folder: filepath.Dir(file), Setting: file, config: file}}
}

// Rights in SDDL. All users can read the setting and see that the folder exists, or their llama.cpp would not start.
const (
	forAdministrators = "D:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)"
	seeFolder         = "(A;;0x1200a0;;;WD)" // attributes and rights, but not the list of files
	readFile          = "(A;;FR;;;WD)"
	modify            = "(A;OICI;0x1301bf;;;%s)" // does not include deleting a file with rights of its own
	deleteFile        = "(A;;SD;;;%s)"
)

// make lets one user in. Outside Linux, Choose refuses a node and an engine of two users.
func (p Place) make(_, engine Account) error {
	engineID, _, _, err := windows.LookupSID("", engine.Name)
	if err != nil {
		return fmt.Errorf("find the user %s: %w", engine.Name, err)
	}
	if err := os.Mkdir(p.Folder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	entries, _ := os.ReadDir(p.Folder) // if it cannot be read, its rights cannot be set either
	foreign := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !savedByNode(e) })
	if (foreign && !p.hasSetting(p.config)) || !trusted(p.Folder, engineID) {
		return fmt.Errorf("%s belongs to another user: move it elsewhere", p.Folder)
	}
	if err := setRights(p.Folder, forAdministrators+seeFolder+fmt.Sprintf(modify, engineID)); err != nil {
		return err
	}
	if !p.hasSetting(p.config) {
		if err := replace(p.config, configFor(p.Folder)); err != nil {
			return err
		}
	}
	return setRights(p.config, forAdministrators+readFile+fmt.Sprintf(deleteFile, engineID))
}

// trusted reports whether a folder belongs to this user, the engine's user or the administrators. Any user can make a
// folder in ProgramData, and its owner can always change its rights.
func trusted(folder string, engine *windows.SID) bool {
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

func setRights(path, sddl string) error {
	rights, err := windows.SecurityDescriptorFromString(sddl)
	if err != nil {
		return err
	}
	list, _, err := rights.DACL()
	if err == nil {
		const what = windows.DACL_SECURITY_INFORMATION | windows.PROTECTED_DACL_SECURITY_INFORMATION
		err = windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, what, nil, nil, list, nil)
	}
	if err != nil {
		return &fs.PathError{Op: "set the permissions of", Path: path, Err: err}
	}
	return nil
}

// handOver gives a config.ini to this user, and lets all others read it.
func handOver(file string) error {
	me, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return err
	}
	return setRights(file, forAdministrators+readFile+"(A;;FA;;;"+me.User.Sid.String()+")")
}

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
