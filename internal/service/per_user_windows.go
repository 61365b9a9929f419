package service

import (
	"errors"
	"fmt"
	"os/user"
	"unicode/utf16"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// These are keys below HKEY_CURRENT_USER.
const (
	runKey = `Software\Microsoft\Windows\CurrentVersion\Run`
	// approvedKey is where the Task Manager remembers that the user has turned off a value of runKey.
	approvedKey = `Software\Microsoft\Windows\CurrentVersion\Explorer\StartupApproved\Run`
	appKey      = `Software\Microsoft\Windows\CurrentVersion\Uninstall\OllamaMax`

	runValue = "OllamaMax"
)

func startsAtLogin() bool {
	key, err := registry.OpenKey(registry.CURRENT_USER, runKey, registry.QUERY_VALUE)
	if err != nil {
		return false
	}
	defer key.Close()

	_, _, err = key.GetStringValue(runValue)
	return err == nil
}

func startAtLogin(command string) error {
	key, _, err := registry.CreateKey(registry.CURRENT_USER, runKey, registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()
	return key.SetStringValue(runValue, command)
}

func stopStartingAtLogin() error {
	return errors.Join(deleteValue(runKey, runValue), deleteValue(approvedKey, runValue))
}

func deleteValue(path, name string) error {
	key, err := registry.OpenKey(registry.CURRENT_USER, path, registry.SET_VALUE)
	if err == nil {
		defer key.Close()
		err = key.DeleteValue(name)
	}
	if errors.Is(err, registry.ErrNotExist) {
		return nil
	}
	return err
}

// addToApps creates or changes the entry in Windows' list of installed apps, and that in the user's Start menu. DisplayIcon is the program.
func addToApps(values map[string]string) error {
	key, _, err := registry.CreateKey(registry.CURRENT_USER, appKey, registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()

	usersStartMenu.add(values["DisplayIcon"])

	errs := []error{key.SetDWordValue("NoModify", 1), key.SetDWordValue("NoRepair", 1)}
	for name, value := range values {
		errs = append(errs, key.SetStringValue(name, value))
	}
	return errors.Join(errs...)
}

func removeFromApps() error {
	usersStartMenu.remove()
	if err := registry.DeleteKey(registry.CURRENT_USER, appKey); !errors.Is(err, registry.ErrNotExist) {
		return err
	}
	return nil
}

// setOnUserPath adds a folder to the PATH of this user's terminals that open from now on, or removes it.
func setOnUserPath(folder string, wanted bool) error {
	key, _, err := registry.CreateKey(registry.CURRENT_USER, "Environment", registry.QUERY_VALUE|registry.SET_VALUE)
	if err != nil {
		return fmt.Errorf("open your PATH: %w", err)
	}
	defer key.Close()

	// The value keeps its type, and its variables are not expanded. A value that is no text cannot have the folder.
	path, valueType, err := key.GetStringValue("Path")
	if errors.Is(err, registry.ErrUnexpectedType) && !wanted {
		return nil
	}
	if err != nil && !errors.Is(err, registry.ErrNotExist) {
		return fmt.Errorf("read your PATH: %w", err)
	}
	expands := valueType != registry.SZ
	changed := withUserFolder(path, expands, folder, wanted)

	const maxVariable = 32_766 // in UTF-16 code units
	switch {
	case changed == path:
		return nil
	case wanted && len(utf16.Encode([]rune(changed))) > maxVariable:
		return errors.New("it would be longer than Windows allows")
	case changed == "":
		err = key.DeleteValue("Path")
	case expands:
		err = key.SetExpandStringValue("Path", changed)
	default:
		err = key.SetStringValue("Path", changed)
	}
	if err != nil {
		return fmt.Errorf("write your PATH: %w", err)
	}

	announceEnvironment()
	return nil
}

// otherDesktopUser returns the user who is logged in, if this process was elevated with the password of another account.
func otherDesktopUser() (other InstallingUser, found bool) {
	if !elevated() {
		return other, false
	}

	const (
		userName   = 5 // WTSUserName
		domainName = 7 // WTSDomainName
	)
	// A service and a login through SSH have no such user.
	name := sessionText(userName)
	if name == "" {
		return other, false
	}
	desktop, err := user.Lookup(sessionText(domainName) + `\` + name)
	if err != nil {
		return other, false
	}

	me, err := user.Current()
	return InstallingUser{Name: desktop.Username, Home: desktop.HomeDir}, err == nil && me.Uid != desktop.Uid
}

// sessionText returns a property of this process's session, or "".
func sessionText(property uintptr) string {
	const (
		thisServer  = 0
		thisSession = 0xffffffff
	)
	query := windows.NewLazySystemDLL("wtsapi32.dll").NewProc("WTSQuerySessionInformationW")
	if query.Find() != nil {
		return ""
	}

	var text *uint16
	var size uint32
	ok, _, _ := query.Call(thisServer, thisSession, property, uintptr(unsafe.Pointer(&text)), uintptr(unsafe.Pointer(&size)))
	if ok == 0 {
		return ""
	}
	defer windows.WTSFreeMemory(uintptr(unsafe.Pointer(text)))
	return windows.UTF16PtrToString(text)
}

// deleteAtBoot has Windows delete a running program at the next boot. Only an administrator may ask for that. A helper process that waits
// for the program's end would serve everybody, but virus scanners take it for malware that covers its tracks.
func deleteAtBoot(program string) error {
	path, err := windows.UTF16PtrFromString(program)
	if err != nil {
		return err
	}
	return windows.MoveFileEx(path, nil, windows.MOVEFILE_DELAY_UNTIL_REBOOT)
}
