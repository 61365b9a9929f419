package process

import (
	"github.com/shirou/gopsutil/v4/process"
	"golang.org/x/sys/windows"
)

// killOrphan ends the recorded process and its descendants, and reports whether it was running. Only releases up to 0.9.0, which used
// no job, leave one behind.
func killOrphan(r record) bool {
	return killTree(int32(r.PID), func(_ *process.Process, started int64) bool { return started == r.Started })
}

// killTree ends a process and its descendants, if isOurs accepts the process and its start time.
func killTree(pid int32, isOurs func(p *process.Process, started int64) bool) bool {
	// While this handle is open, Windows gives the id to no other process. So the process that is checked is the one that is killed.
	handle, err := windows.OpenProcess(windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		return false
	}
	defer windows.CloseHandle(handle)

	p := &process.Process{Pid: pid}
	started, err := p.CreateTime()
	if err != nil || !isOurs(p, started) {
		return false
	}
	wasRunning := windows.TerminateProcess(handle, 1) == nil

	// A process that is older than its supposed parent is the child of an earlier process with the same id.
	isChild := func(child *process.Process, childStarted int64) bool {
		parent, err := child.Ppid()
		return err == nil && parent == pid && childStarted >= started
	}
	children, _ := p.Children()
	for _, child := range children {
		killTree(child.Pid, isChild)
	}
	return wasRunning
}
