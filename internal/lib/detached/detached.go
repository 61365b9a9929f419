// Package detached starts a program on Windows as if the user had started it from the desktop: without an administrator's rights, without
// a console window, and outside the caller's console and job. The program therefore outlives the terminal of the command that starts it.
package detached

import (
	"fmt"
	"path/filepath"
)

// Start starts a program, and does not wait for it. If env is nil, the program gets the environment of this process. If the desktop
// has to start it, it gets the user's environment instead, as at login. It runs in its own folder, so that it does not keep the caller's
// from being deleted. On other systems, the error is errors.ErrUnsupported.
func Start(program string, args, env []string) error {
	if err := start(program, args, env, filepath.Dir(program)); err != nil {
		return fmt.Errorf("start %s: %w", program, err)
	}
	return nil
}
