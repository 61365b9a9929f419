package slotfolder

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/shirou/gopsutil/v4/process"
)

// Engine is a running Ollama or llama-server that no node has started.
type Engine struct {
	Program string // ollama or llama-server
	User    Account

	args, environ []string // empty if this user may not read them
	contained     bool     // it sees other files than this process, as in a container
	readOnly      bool     // its sandbox forbids writing to the machine's place
}

// Engines returns the engines of this machine. It also reports whether a node has started others.
func Engines(ctx context.Context) (found []Engine, supervised bool, err error) {
	all, err := process.ProcessesWithContext(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("list the running processes: %w", err)
	}
	for _, p := range all {
		e := Engine{Program: programOf(ctx, p)}
		if e.Program != "ollama" && e.Program != "llama-server" {
			continue
		}
		e.args, _ = p.CmdlineSliceWithContext(ctx)
		if e.Program == "ollama" && len(e.args) > 0 && !serves(e.args) {
			continue
		}
		switch starterOf(ctx, p) {
		case "ollamamax":
			supervised = true
		case "":
			if e.User, err = userOf(ctx, p); err != nil { // it has ended, or Windows hides it
				continue
			}
			e.environ, _ = p.EnvironWithContext(ctx)
			e.contained, e.readOnly = sandboxOf(p.Pid)
			found = append(found, e)
		}
	}
	return found, supervised, nil
}

// SeesEngine reports whether an engine that no node has started is visible to this process, and sees the same files.
func SeesEngine(ctx context.Context) bool {
	engines, _, _ := Engines(ctx) // none after an error
	return slices.ContainsFunc(engines, func(e Engine) bool { return !e.contained })
}

func serves(args []string) bool { return len(args) > 1 && (args[1] == "serve" || args[1] == "start") }

// programOf returns the name of a process's program, or "" if it has ended.
func programOf(ctx context.Context, p *process.Process) string {
	name, _ := p.NameWithContext(ctx)
	return strings.TrimSuffix(name, ".exe") // the application of macOS is Ollama, and that of Windows "ollama app"
}

// starterOf returns the node or the engine that has started a process, or "".
func starterOf(ctx context.Context, p *process.Process) string {
	for range 3 { // scripts may stand between them
		var err error
		if p, err = p.ParentWithContext(ctx); err != nil {
			return ""
		}
		name := programOf(ctx, p)
		if strings.HasPrefix(name, "ollamamax") {
			return "ollamamax"
		}
		if args, _ := p.CmdlineSliceWithContext(ctx); name == "llama-server" || (name == "ollama" && serves(args)) {
			return name
		}
	}
	return ""
}

func userOf(ctx context.Context, p *process.Process) (Account, error) {
	if runtime.GOOS == "windows" {
		name, err := p.UsernameWithContext(ctx)
		return Account{Name: name}, err
	}
	ids, err := p.UidsWithContext(ctx)
	if err != nil || len(ids) == 0 {
		return Account{}, errors.Join(err, errors.New("no user"))
	}
	a := Account{Name: strconv.Itoa(int(ids[0])), UID: int(ids[0])}
	if u, err := user.LookupId(a.Name); err == nil {
		a.Name = u.Username
	}
	return a, nil
}

// sandboxOf compares the files that a process of Linux sees with those of this one. In doubt it reports nothing.
func sandboxOf(pid int32) (contained, readOnly bool) {
	root := fmt.Sprintf("/proc/%d/root", pid)
	if _, err := os.Stat(root); err != nil { // it is another user's
		theirs, err := rootMount(fmt.Sprint(pid))
		ours, _ := rootMount("self")
		return err == nil && theirs != ours, false
	}
	for _, folder := range []string{"/etc", "/var/cache"} {
		ours, err := os.Stat(folder)
		if theirs, missing := os.Stat(root + folder); err == nil && (missing != nil || !os.SameFile(ours, theirs)) {
			return true, false
		}
	}
	writes := mayWrite(root+"/var/cache") || mayWrite(filepath.Join(root, "var/cache/ollamamax", Name))
	return false, os.Geteuid() == 0 && !writes
}

// mountedAtRoot matches the device and the folder that a line of mountinfo mounts at /.
var mountedAtRoot = regexp.MustCompile(`(?m)^\d+ \d+ (\S+ \S+) / `)

// rootMount returns what a process of Linux has as its root folder, or "" after a chroot. Every user may read that.
func rootMount(pid string) (root string, err error) {
	mounts, err := os.ReadFile("/proc/" + pid + "/mountinfo")
	for _, found := range mountedAtRoot.FindAllSubmatch(mounts, -1) {
		root = string(found[1]) // a later mount hides an earlier one
	}
	return root, err
}

// hidesProcesses matches the mounts of a process that cannot see other users' processes.
var hidesProcesses = regexp.MustCompile(`(?m)^\S+ /proc proc \S*hidepid=(1|2|4|noaccess|invisible|ptraceable)\b`)

// cannotSeeOtherUsers reports whether Linux hides other users' processes from the node: from the running one, or else from all users.
func cannotSeeOtherUsers(ctx context.Context, node Account) bool {
	all, _ := process.ProcessesWithContext(ctx) // Engines has reported an error
	whose := "self"
	if i := slices.IndexFunc(all, func(p *process.Process) bool {
		a, err := userOf(ctx, p)
		return err == nil && a.UID == node.UID && programOf(ctx, p) == "ollamamax"
	}); i >= 0 {
		whose = strconv.Itoa(int(all[i].Pid))
	}
	mounts, _ := os.ReadFile("/proc/" + whose + "/mounts") // only Linux has it
	return node.UID != 0 && hidesProcesses.Match(mounts)
}
