package setup

import (
	"golang.org/x/sys/windows"
)

// Lock creates a named mutex, which exists until its only handle is closed. It covers all users, because they share the ports.
func (theseServices) Lock() (unlock func(), err error) {
	mutex, err := windows.CreateMutex(nil, false, windows.StringToUTF16Ptr(`Global\OllamaMax-setup`))
	unlock = func() { _ = windows.CloseHandle(mutex) }
	if err != nil {
		// The mutex exists already. Windows then returns a handle, or denies access if it is another account's.
		unlock()
		return nil, errLocked
	}
	return unlock, nil
}

// Home returns "", because Ollama has no account of its own on Windows.
func (thisOllama) Home() string { return "" }

// ownedBy always returns true. It is only called for a folder in the installing user's profile, and on Windows install runs under that
// user's own account.
func ownedBy(string, int) bool { return true }
