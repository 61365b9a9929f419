package atomicfile

import (
	"crypto/rand"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// createPrivate is os.CreateTemp for a file that others cannot read at any moment. Windows ignores file modes, so the file is created
// with an access list.
func createPrivate(folder, prefix string) (*os.File, error) {
	path := filepath.Join(folder, prefix+rand.Text()[:10])
	rights, err := privateDescriptor(folder)
	if err != nil {
		return nil, err
	}
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}

	attributes := &windows.SecurityAttributes{Length: uint32(unsafe.Sizeof(windows.SecurityAttributes{})), SecurityDescriptor: rights}
	file, err := windows.CreateFile(name, windows.GENERIC_WRITE, 0, attributes, windows.CREATE_NEW, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return os.NewFile(uintptr(file), path), nil
}

// Restrict lets only this user, administrators and the service use a file, or a folder and what inherits its rights.
func Restrict(path string) error {
	if !Exposed(path) {
		return nil
	}

	rights, err := privateDescriptor(path)
	if err != nil {
		return err
	}
	return SetRights(path, rights)
}

// SetRights replaces the access control list of a file or a folder, which then inherits no rights.
func SetRights(path string, rights *windows.SECURITY_DESCRIPTOR) error {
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

// Exposed reports whether other users have rights in a folder. New folders in it inherit these rights.
func Exposed(folder string) bool {
	me, err := myAccount()
	return err != nil || letsOthersIn(rightsOf(folder), me)
}

// KeepsRights reports whether the file system of a folder keeps other users out. FAT and exFAT do not. In doubt it returns true.
func KeepsRights(folder string) bool {
	f, err := sharedfile.Open(folder)
	if err != nil {
		return true
	}
	defer f.Close()

	var flags uint32
	err = windows.GetVolumeInformationByHandle(windows.Handle(f.Fd()), nil, 0, nil, nil, &flags, nil, 0)
	return err != nil || flags&windows.FILE_PERSISTENT_ACLS != 0
}

// privateDescriptor returns a security descriptor that admits only this user, the system, administrators, and the services that have
// full access to path.
func privateDescriptor(path string) (*windows.SECURITY_DESCRIPTOR, error) {
	me, err := myAccount()
	if err != nil {
		return nil, err
	}
	return windows.SecurityDescriptorFromString(privateRights(rightsOf(path), me))
}

// rightsOf returns the access list of a file or folder in SDDL, Windows' text form of it, or "" if it cannot be read.
func rightsOf(path string) string {
	rights, err := windows.GetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION)
	if err != nil || rights == nil {
		return ""
	}
	return rights.String()
}

// myAccount returns the security identifier (SID) of the user who runs this process.
func myAccount() (string, error) {
	me, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return "", os.NewSyscallError("GetTokenUser", err)
	}
	return me.User.Sid.String(), nil
}
