package demo

import (
	"os/exec"
	"syscall"
)

// detach keeps the terminal's Ctrl-C from reaching a node of the demo. The demo stops its nodes itself.
func detach(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}
