package com

import (
	"runtime"

	"golang.org/x/sys/windows"
)

// Enter prepares this goroutine's thread for calls of COM, until the returned function is called.
func Enter() (leave func()) {
	runtime.LockOSThread()
	// An error means that the thread is prepared already, or else the next call fails too.
	err := windows.CoInitializeEx(0, windows.COINIT_APARTMENTTHREADED|windows.COINIT_DISABLE_OLE1DDE)

	return func() {
		if err == nil {
			windows.CoUninitialize()
		}
		runtime.UnlockOSThread()
	}
}
