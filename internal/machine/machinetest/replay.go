package machinetest

import (
	"io/fs"
	"testing/fstest"

	"github.com/ollamamax/ollamamax/internal/machine"
)

// Replay returns the machine that a hardware.json of `ollamamax report` has recorded.
func Replay(name string, r machine.Recording) *Computer {
	c := New(name, r.Detected.OS, r.Detected.Arch, 0)
	c.memory, c.diskFree = r.Memory, r.Detected.DiskFree
	c.adapters, c.power, c.engine = r.Adapters, r.Power, r.Engine
	for path, text := range r.Files {
		c.files[path] = &fstest.MapFile{Data: []byte(text)}
		if text == "" {
			c.files[path].Mode = fs.ModeDir // to the reader, an empty file and a folder are the same
		}
	}
	for program, output := range r.Programs {
		c.programs[program] = Prints(output.Text, output.Err())
	}
	return c
}
