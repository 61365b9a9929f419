package setup

import (
	"context"
	"io/fs"

	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

// Host is the machine on which a command acts. ThisHost returns the real one. Files are read directly, at the paths that Account and
// Services name, but changed through Disk.
type Host struct {
	System  string // as runtime.GOOS
	Version string // of this program
	Account service.InstallingUser
	Network netx.Network

	Services Services
	Parent   Parent
	Ollama   Ollama
	Desktop  Desktop
	Firewall Firewall
	Disk     Disk
}

// Services is the system's service manager. The methods that take a service.Service are those of that type.
type Services interface {
	// Lock fails while another process installs or uninstalls. The system releases the lock of a process that ends.
	Lock() (unlock func(), err error)

	// Node and Connect return the two services of this machine, installed or not. ForUser and ForMachine are the kinds of Node on Windows.
	Node() service.Service
	Connect() service.Service
	ForUser() service.Service
	ForMachine() service.Service

	Installed(service.Service) bool
	IsActive(service.Service) bool
	CheckInstallable(service.Service) error
	CheckSoleNode(service.Service) error
	// ProgramVersion returns the version that the service's program prints, or "".
	ProgramVersion(context.Context, service.Service) string

	CopyProgram(service.Service) error
	ReclaimData(context.Context, service.Service, service.InstallingUser) error
	Activate(context.Context, service.Service, service.InstallingUser) error
	Deactivate(context.Context, service.Service) error
	RemoveFiles(s service.Service, names []string) (stays bool, err error)
}

// Parent is the process that keeps a per-user node running. The methods are the functions of package supervisor.
type Parent interface {
	Start(program string) error
	Restart(ctx context.Context, program string) error
	Stop(context.Context) error
}

// Ollama is this machine's Ollama. The methods about its port are for one that runs as a systemd service; see service/port.go.
type Ollama interface {
	FindPort(context.Context) (service.Port, error)
	// HasDropIn reports whether TakePort is in force. Ollama moves only at its next start, which TakenPort shows.
	HasDropIn() bool
	TakenPort() (port service.Port, hasMoved bool)
	TakePort(context.Context, service.Service) error
	ReturnPort(context.Context) error

	// Home returns the home folder of the account ollama, which Ollama's installer makes on Linux, or "".
	Home() string

	// IsNative reports whether a process with this machine's files runs an engine, and Engines lists those as package slotfolder does.
	IsNative(context.Context) bool
	Engines(context.Context) (engines []slotfolder.Engine, isSupervised bool, err error)
}

// Desktop is the user's session on Windows. On other systems, its Stage is always service.AppUnmoved, and no other method may be called.
type Desktop interface {
	service.Desktop
	Stage() service.AppStage
}

// Firewall is Windows Firewall. On other systems, Read returns errors.ErrUnsupported.
type Firewall interface {
	Read(program string) (firewall.State, error)
	// NeedsConsent reports whether Change makes Windows ask for an administrator's consent.
	NeedsConsent() bool
	Change(context.Context, firewall.Change) error
}

// Disk changes files.
type Disk interface {
	// Write replaces a file atomically with one that only its owner can read.
	Write(file string, text []byte) error
	Chmod(path string, mode fs.FileMode) error
	Rename(from, to string) error
	RemoveAll(path string) error

	// These are Move, TakeOver and the others of package datadir.
	MoveNode(from, to string) error
	TakeOverNode(from, to string) (kept string, err error)
	AnnounceRestart(dataDir string) error
	WithdrawRestart(dataDir string)

	// These write the records of package service.
	SetMark(service.Service, service.Mark) error
	BeginChange(to service.Service, home string) error
	EndChange(home string) error
}
