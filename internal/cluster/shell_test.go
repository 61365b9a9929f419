package cluster

import (
	"os/exec"
	"runtime"
	"testing"
)

func TestAQuotedTextIsOneWordForTheShell(t *testing.T) {
	for path, want := range map[string]string{
		`C:\tools\ollamamax.exe`:          `C:\tools\ollamamax.exe`,
		`C:\Users\O'Neil A\ollamamax.exe`: `& 'C:\Users\O''Neil A\ollamamax.exe'`,
	} {
		if got := QuoteProgram("windows", path); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	if runtime.GOOS == "windows" {
		return
	}
	for _, text := range []string{"", "/usr/bin/a", "a  b", `it's "$HOME" \n *`, "http://[::1]:11435", "~", "`id`"} {
		if got, err := exec.Command("sh", "-c", "printf '%s|' "+Quote("linux", text)).Output(); err != nil || string(got) != text+"|" {
			t.Errorf("%q arrives as %q: %v", text, got, err)
		}
	}
}
