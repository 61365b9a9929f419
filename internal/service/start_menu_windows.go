package service

import (
	"cmp"
	"path/filepath"
	"syscall"
	"unsafe"

	"github.com/go-ole/go-ole"
	"golang.org/x/sys/windows"

	"github.com/ollamamax/ollamamax/internal/lib/com"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// add creates or replaces the entry, which runs `PROGRAM ui`.
func (m startMenu) add(program string) {
	if entry, err := m.entry(); err == nil {
		_ = writeShortcut(entry, program, "ui", "Open OllamaMax's web UI")
	}
}

func (m startMenu) remove() {
	if entry, err := m.entry(); err == nil {
		_ = sharedfile.Remove(entry)
	}
}

func (m startMenu) entry() (path string, err error) {
	ids := [...]*windows.KNOWNFOLDERID{usersStartMenu: windows.FOLDERID_Programs, machinesStartMenu: windows.FOLDERID_CommonPrograms}
	folder, err := windows.KnownFolderPath(ids[m], windows.KF_FLAG_CREATE)
	return filepath.Join(folder, "OllamaMax.lnk"), err
}

// writeShortcut writes a .lnk file. It does without the simpler WScript.Shell, which fails for a path outside the system's code page.
func writeShortcut(path, program, args, description string) error {
	var (
		classShellLink = ole.NewGUID("{00021401-0000-0000-C000-000000000046}")
		iShellLinkW    = ole.NewGUID("{000214F9-0000-0000-C000-000000000046}")
		iPersistFile   = ole.NewGUID("{0000010B-0000-0000-C000-000000000046}")
	)
	// These are the positions of the methods in their interfaces.
	const (
		setDescription = 7
		setArguments   = 11
		setPath        = 20
		save           = 6
	)
	defer com.Enter()()

	link, err := ole.CreateInstance(classShellLink, iShellLinkW)
	if err != nil {
		return err
	}
	defer link.Release()

	err = cmp.Or(callWithText(link, setPath, program), callWithText(link, setArguments, args), callWithText(link, setDescription, description))
	if err != nil {
		return err
	}

	file, err := link.QueryInterface(iPersistFile)
	if err != nil {
		return err
	}
	defer file.Release()
	return callWithText(&file.IUnknown, save, path)
}

// callWithText calls a COM method whose first parameter is a text. A second parameter is 0.
func callWithText(object *ole.IUnknown, method int, text string) error {
	argument, err := windows.UTF16PtrFromString(text)
	if err != nil {
		return err
	}

	methods := unsafe.Slice((*uintptr)(unsafe.Pointer(object.RawVTable)), method+1)
	result, _, _ := syscall.SyscallN(methods[method], uintptr(unsafe.Pointer(object)), uintptr(unsafe.Pointer(argument)), 0)
	if hasFailed := int32(result) < 0; hasFailed {
		return ole.NewError(result)
	}
	return nil
}
