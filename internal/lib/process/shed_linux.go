package process

import (
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// ShedStartup releases the memory that only the program's start has needed. Initializing all packages maps half of the executable.
// The kernel maps those pages again when they are used.
func ShedStartup() {
	debug.FreeOSMemory()
	program, err := os.Executable()
	if err != nil {
		return
	}
	maps, _ := bounded.ReadFile("/proc/self/smaps", 1<<20) // without it, nothing is released
	var from, to uintptr
	readOnly := false
	for line := range strings.Lines(string(maps)) {
		if strings.HasSuffix(line, " "+program+"\n") {
			var rights string
			_, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &rights)
			readOnly = err == nil && !strings.Contains(rights, "w")
		}
		if size, found := strings.CutPrefix(line, "Anonymous:"); found {
			if readOnly && strings.TrimSpace(size) == "0 kB" { // pages that a loader has relocated must stay
				_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, from, to-from, syscall.MADV_DONTNEED)
			}
			readOnly = false
		}
	}
}
