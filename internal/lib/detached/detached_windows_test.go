package detached

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/ollamamax/ollamamax/internal/lib/com"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// reportTo makes the test's program send a report to an address, and exit.
const reportTo = "DETACHED_TEST_REPORT_TO"

type report struct {
	Args   []string
	Dir    string
	Parent int
}

func TestMain(m *testing.M) {
	// Explorer passes on no variable of ours, so the last argument may take its place.
	address, isArgument := strings.CutPrefix(os.Args[len(os.Args)-1], reportTo+"=")
	if !isArgument {
		address = os.Getenv(reportTo)
	}
	if address == "" {
		os.Exit(m.Run())
	}

	dir, _ := os.Getwd()
	if conn, err := net.Dial("tcp", address); err == nil {
		_ = json.NewEncoder(conn).Encode(report{Args: os.Args[1:], Dir: dir, Parent: os.Getppid()})
		conn.Close()
	}
}

// reportOf returns the report of the process that start creates.
func reportOf(t *testing.T, start func(program string, env []string) error) (got report) {
	t.Helper()
	program, _ := os.Executable()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := start(program, append(os.Environ(), reportTo+"="+listener.Addr().String())); err != nil {
		t.Fatal(err)
	}

	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := json.NewDecoder(conn).Decode(&got); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestAProgramStartsInItsFolderAndOutsideTheCallersJob(t *testing.T) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer windows.CloseHandle(job)
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_BREAKAWAY_OK
	size := uint32(unsafe.Sizeof(limits))
	if _, err := windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&limits)), size); err != nil {
		t.Fatal(err)
	}
	if err := windows.AssignProcessToJobObject(job, windows.CurrentProcess()); err != nil {
		t.Fatal(err)
	}

	args := []string{`a "b" c\`, "%PATH% & 李"}
	var folder string
	got := reportOf(t, func(program string, env []string) error {
		folder = filepath.Dir(program)
		return Start(program, args, env)
	})
	if !slices.Equal(got.Args, args) || !strings.EqualFold(got.Dir, folder) {
		t.Errorf("got %q in %s, want %q in %s", got.Args, got.Dir, args, folder)
	}

	// This is Windows' JOBOBJECT_BASIC_ACCOUNTING_INFORMATION.
	var counts struct {
		_                  [4]int64
		_, Processes, _, _ uint32
	}
	size = uint32(unsafe.Sizeof(counts))
	err = windows.QueryInformationJobObject(job, windows.JobObjectBasicAccountingInformation, uintptr(unsafe.Pointer(&counts)), size, nil)
	if err != nil || counts.Processes != 1 {
		t.Errorf("got %d processes in the job and %v, want only the caller", counts.Processes, err)
	}
}

func TestAShellStartsAProgramWithItsArgumentsInItsFolder(t *testing.T) {
	defer com.Enter()()
	shell := newShell()
	defer shell.release()

	args := []string{`a "b" c\`, "& 李"}
	var folder string
	got := reportOf(t, func(program string, env []string) error {
		// A shell passes on the environment of its own process.
		t.Setenv(reportTo, strings.TrimPrefix(env[len(env)-1], reportTo+"="))
		folder = filepath.Dir(program)
		return launch{program: program, dir: folder, args: args}.byShell(shell)
	})
	if !slices.Equal(got.Args, args) || !strings.EqualFold(got.Dir, folder) {
		t.Errorf("got %q in %s, want %q in %s", got.Args, got.Dir, args, folder)
	}

	if err := shell.get("Windows").get("Missing").get("Document").call("Quit"); err == nil {
		t.Error("got no error for a missing property, want one")
	}
}

func TestTheDesktopStartsAProgram(t *testing.T) {
	if testenv.IsWine() || checkDesktop() != nil {
		t.Skip("this needs Windows' own Explorer, unelevated")
	}
	var desktop uint32
	_, _ = windows.GetWindowThreadProcessId(windows.GetShellWindow(), &desktop)

	got := reportOf(t, func(program string, env []string) error {
		return launch{program: program, dir: filepath.Dir(program), args: env[len(env)-1:]}.byDesktop()
	})
	if got.Parent != int(desktop) {
		t.Errorf("got parent %d, want the desktop's process %d", got.Parent, desktop)
	}
}
