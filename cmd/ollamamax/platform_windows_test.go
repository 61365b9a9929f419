package main

import (
	"os"
	"testing"

	"golang.org/x/sys/windows"
)

func TestTheClassicConsoleIsToldToObeyANSICodes(t *testing.T) {
	// The test takes a console of its own. A failure shows when that is opened.
	kernel := windows.NewLazySystemDLL("kernel32.dll")
	_, _, _ = kernel.NewProc("FreeConsole").Call()
	_, _, _ = kernel.NewProc("AllocConsole").Call()
	out, err := os.OpenFile("CONOUT$", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()

	const classic = windows.ENABLE_PROCESSED_OUTPUT | windows.ENABLE_WRAP_AT_EOL_OUTPUT
	if err := windows.SetConsoleMode(windows.Handle(out.Fd()), classic); err != nil {
		t.Fatal(err)
	}
	enableANSI(out)

	var got uint32
	err = windows.GetConsoleMode(windows.Handle(out.Fd()), &got)
	if want := uint32(classic | windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING); got != want || err != nil {
		t.Errorf("got the mode %#x and %v, want %#x", got, err, want)
	}
}
