package detached

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/ollamamax/ollamamax/internal/lib/com"
	"github.com/ollamamax/ollamamax/internal/lib/process"
)

// launch is a start of a program.
type launch struct {
	program, dir string
	args, env    []string
}

func start(program string, args, env []string, dir string) error {
	l := launch{program: program, dir: dir, args: args, env: env}
	if isElevatedByUAC(windows.GetCurrentProcessToken()) {
		return l.withLowerRights()
	}
	return l.withOwnRights()
}

func (l launch) asChild(attributes syscall.SysProcAttr) error {
	cmd := exec.Command(l.program, l.args...)
	cmd.Env = l.env
	cmd.Dir = l.dir
	cmd.SysProcAttr = &attributes
	if err := process.Background(cmd).Start(); err != nil {
		return err
	}
	return cmd.Process.Release()
}

// withOwnRights leaves the caller's job if it can. A job that forbids this seldom ends its processes, so the program starts in it at last.
func (l launch) withOwnRights() error {
	if l.asChild(syscall.SysProcAttr{CreationFlags: windows.CREATE_BREAKAWAY_FROM_JOB}) == nil || l.byDesktop() == nil {
		return nil
	}
	return l.asChild(syscall.SysProcAttr{})
}

// withLowerRights starts the program with the rights of the user's other programs, or not at all.
func (l launch) withLowerRights() error {
	err := l.byDesktop()
	if err == nil || l.withLinkedToken() == nil {
		return nil
	}
	return fmt.Errorf("%w: repeat the command in a terminal that does not run as administrator", err)
}

// byDesktop asks Explorer to start the program, as Microsoft's sample "Execute In Explorer" does. The program gets Explorer's token, job and
// environment. Naming Explorer as the parent of our own child would do the same, but virus scanners take that for a disguise.
func (l launch) byDesktop() error {
	// Explorer would report a missing file only in a dialog.
	_, err := exec.LookPath(l.program)
	if err := cmp.Or(err, checkDesktop()); err != nil {
		return err
	}
	defer com.Enter()()

	const (
		desktopWindow = 8 // SWC_DESKTOP
		needDispatch  = 1 // SWFO_NEEDDISPATCH
	)
	ownShell := newShell()
	shell := ownShell.get("Windows").get("FindWindowSW", 0, 0, desktopWindow, 0, needDispatch).get("Document").get("Application")
	defer ownShell.release()
	if err := l.byShell(shell); err != nil {
		return fmt.Errorf("ask the desktop: %w", err)
	}
	return nil
}

// byShell has an object of the class Shell.Application start the program, in the process to which it belongs.
func (l launch) byShell(shell *object) error {
	// The first word of a command line is quoted by other rules than its arguments.
	args := strings.TrimPrefix(windows.ComposeCommandLine(append([]string{"program"}, l.args...)), "program")
	return shell.call("ShellExecute", l.program, strings.TrimSpace(args), l.dir, "open", windows.SW_HIDE)
}

// checkDesktop refuses an elevated Explorer, and that of another user. A standard user elevates with somebody else's account.
func checkDesktop() error {
	var id uint32
	if _, err := windows.GetWindowThreadProcessId(windows.GetShellWindow(), &id); err != nil || id == 0 {
		return errors.New("this session has no desktop")
	}
	shell, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, id)
	if err != nil {
		return fmt.Errorf("read the desktop's account: %w", err)
	}
	defer windows.CloseHandle(shell)

	var token windows.Token
	if err := windows.OpenProcessToken(shell, windows.TOKEN_QUERY, &token); err != nil {
		return fmt.Errorf("read the desktop's account: %w", err)
	}
	defer token.Close()

	theirs, theirErr := token.GetTokenUser()
	ours, ourErr := windows.GetCurrentProcessToken().GetTokenUser()
	if err := errors.Join(theirErr, ourErr); err != nil {
		return fmt.Errorf("read the desktop's account: %w", err)
	}
	if !theirs.User.Sid.Equals(ours.User.Sid) {
		return errors.New("the desktop belongs to another user")
	}
	if isElevatedByUAC(token) {
		return errors.New("the desktop runs as administrator")
	}
	return nil
}

// withLinkedToken uses the unelevated half of the user's token. Windows allows that only with special privileges, and Wine always.
func (l launch) withLinkedToken() error {
	token, err := windows.GetCurrentProcessToken().GetLinkedToken()
	if err != nil {
		return err
	}
	defer token.Close()
	return l.asChild(syscall.SysProcAttr{Token: syscall.Token(token)})
}

// isElevatedByUAC is false for an administrator without UAC, whose programs all have the same rights.
func isElevatedByUAC(token windows.Token) bool {
	const full = 2 // TokenElevationTypeFull
	var kind, size uint32
	err := windows.GetTokenInformation(token, windows.TokenElevationType, (*byte)(unsafe.Pointer(&kind)), uint32(unsafe.Sizeof(kind)), &size)
	return err == nil && kind == full
}
