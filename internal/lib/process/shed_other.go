//go:build !linux

package process

import "runtime/debug"

// ShedStartup releases the memory that only the program's start has needed.
func ShedStartup() { debug.FreeOSMemory() }
