//go:build unix

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

const (
	fakeStartTime = 300 * time.Millisecond // until a program responds
	fakePortTime  = 3 * time.Second        // until a node on a busy machine has also opened port 11434

	// copyMark is the file by which package service knows its own copy of the program.
	copyMark = ".installed-by-itself"
)

// nodeFiles are some of the files that a node writes. Each has the node's name as its text.
var nodeFiles = []string{member.IdentityFile, member.RaftFolder + "/log", datadir.Ledger + "/usage"}

// fakeService is a service in its manager. Its Service has no manager of its own, so a call that bypasses the Host panics.
type fakeService struct {
	service.Service
	serviceState
	pc   *fakePC
	name string
}

type serviceState struct {
	hasRules     bool // in the firewall
	hasAccount   bool // or an entry in the list of installed apps
	isInstalled  bool
	startsAtBoot bool
	lacksRights  bool // for the files that another account has written
	isWanted     bool // the manager keeps trying to start it
	process      fakeProcess
}

// fakeProcess is a node or a client, and the zero value is none. It reads its settings only when it starts.
type fakeProcess struct {
	started   time.Time
	listen    string
	data      string
	takesPort bool
	hasPort   bool
}

func (pc *fakePC) defineServices() {
	define := func(name string, s service.Service) *fakeService {
		s.Program = pc.path(name + "/bin/ollamamax")
		s.Restart = "restart " + name
		return &fakeService{Service: s, pc: pc, name: name}
	}

	machine := service.Service{Config: pc.path("etc/config.yaml"), Data: pc.path("data"), RunDir: pc.path("run")}
	if pc.system == "darwin" {
		machine.Data = filepath.Join(pc.home(), ".ollamamax")
	}
	if pc.system != "linux" {
		machine.RunDir = filepath.Join(machine.Data, "run")
	}

	pc.must(os.Mkdir(pc.home(), 0o700))
	pc.forMachine = define("machine", machine)
	pc.forUser = define("user", service.ForUser(pc.home()))
	pc.client = define("client", service.Service{Data: pc.path("client-data")})
}

func (pc *fakePC) services() []*fakeService {
	return []*fakeService{pc.forUser, pc.forMachine, pc.client}
}

func (s *fakeService) isRunning() bool { return s.process.listen != "" }

func (s *fakeService) String() string {
	return fmt.Sprintf("the %s service with installed=%v, at boot=%v, running=%v, account=%v, program=%v and firewall rules=%v",
		s.name, s.isInstalled, s.startsAtBoot, s.isRunning(), s.hasAccount, exists(s.Program), s.hasRules)
}

func (s *fakeService) settle() {
	if s.isWanted && !s.isRunning() {
		s.process = s.launch()
	}

	// A node takes port 11434 only once it has seen Ollama on the other one, and then keeps it.
	p := &s.process
	if p.takesPort && s.pc.ollamaAt == netx.MovedOllama && time.Since(p.started) >= fakePortTime {
		p.hasPort = true
	}
}

// launch returns a new process, or none if it would end at once.
func (s *fakeService) launch() (none fakeProcess) {
	if !exists(s.Program) || s.lacksRights {
		return none
	}
	p := fakeProcess{started: time.Now()}
	if s == s.pc.client {
		p.listen = SavedListen(s.Service)
		if p.listen == "" || !exists(filepath.Join(s.Data, connect.File)) || s.pc.isUsed(p.listen) {
			return none
		}
		return p
	}

	// On Linux, the file belongs to root, and the service reads it as a member of its group.
	info, err := os.Stat(s.Config)
	if err != nil || s.pc.system == "linux" && info.Mode()&0o040 == 0 {
		return none
	}
	text := textOf(s.Config)
	cfg, isKnown := s.pc.settings[text]
	if !isKnown {
		cfg, err = config.Load(s.Config)
		s.pc.must(err)
		s.pc.settings[text] = cfg
	}
	if s.pc.isUsed(cfg.API.Listen) {
		return none
	}

	p.listen = cfg.API.Listen
	p.data = DataDir(s.Service, cfg)
	p.takesPort = cfg.API.TakePort != ""
	if !hasMembershipFile(p.data) {
		s.pc.makeNode(p.data)
	}
	s.pc.write(filepath.Join(s.RunDir, "api.url"), "http://"+p.listen)
	return p
}

// makeNode writes the files of a node's first start.
func (pc *fakePC) makeNode(dir string) {
	pc.nodesMade++
	for _, name := range nodeFiles {
		file := filepath.Join(dir, name)
		if exists(file) {
			pc.harms = append(pc.harms, "a new node has started on the "+name+" of an old one")
		}
		pc.write(file, fmt.Sprint("node ", pc.nodesMade))
	}
	pc.write(filepath.Join(dir, member.File), `{"cluster_id":"home"}`)
}

func (s *fakeService) start() { s.isWanted = true }

func (s *fakeService) stop() {
	if s.isRunning() && s.RunDir != "" {
		s.pc.must(os.RemoveAll(filepath.Join(s.RunDir, "api.url")))
	}
	s.isWanted = false
	s.process = fakeProcess{}
}

func (s *fakeService) restart() {
	s.stop()
	s.start()
}

func (s *fakeService) register() {
	s.isInstalled = true
	s.startsAtBoot = true
}

func (s *fakeService) unregister() {
	s.isInstalled = false
	s.startsAtBoot = false
}

// managerStep is a step of a service manager.
type managerStep struct {
	name   string
	writes bool
	change func() error
}

// activation returns the steps of the real manager's install, in their order.
func (s *fakeService) activation() []managerStep {
	setRights := managerStep{"set the rights", false, func() error {
		if _, err := os.Stat(cmp.Or(s.Config, s.Data)); err != nil {
			return err
		}
		s.lacksRights = false
		return nil
	}}
	addAccount := does(func() { s.hasAccount = true })

	switch {
	case s.IsPerUser():
		return []managerStep{
			{"add to the list of apps", true, addAccount},
			{"write the Run value", true, does(s.register)},
			{"restart the parent", false, s.restartParent},
		}
	case s.pc.system == "linux":
		return []managerStep{
			{"useradd", true, addAccount},
			setRights,
			{"write the unit", true, does(func() { s.isInstalled = true })},
			{"systemctl enable", true, does(s.register)},
			{"systemctl restart", false, does(s.restart)},
		}
	case s.pc.system == "darwin":
		return []managerStep{
			setRights,
			{"launchctl bootout", false, does(s.stop)},
			{"write the plist", true, does(s.register)},
			{"launchctl bootstrap", false, does(s.start)},
		}
	}

	first := managerStep{"stop the service", false, does(s.stop)}
	if !s.isInstalled {
		first = managerStep{"create the service", true, does(func() { s.register(); s.lacksRights = true })}
	}
	return []managerStep{first, setRights, {"start the service", false, does(s.start)}}
}

// deactivation returns the steps of the real manager's uninstall, in their order.
func (s *fakeService) deactivation() []managerStep {
	stop := managerStep{"stop the service", false, does(s.stop)}
	unregister := managerStep{"unregister the service", false, does(s.unregister)}
	if s.IsPerUser() {
		return []managerStep{unregister, stop}
	}
	if s.pc.system != "linux" {
		return []managerStep{stop, unregister}
	}

	disable := managerStep{"systemctl disable --now", false, does(func() { s.startsAtBoot = false; s.stop() })}
	return []managerStep{disable, unregister, {"userdel", false, func() error {
		if s.pc.hasProxy {
			return errors.New("userdel: the user is used by the proxy of port 11434")
		}
		s.hasAccount = false
		return nil
	}}}
}

func (s *fakeService) perform(steps []managerStep) error {
	for _, m := range steps {
		step := s.pc.step
		if m.writes {
			step = s.pc.writeStep
		}
		if err := step(m.name+" ("+s.name+")", m.change); err != nil {
			return err
		}
	}
	return nil
}

func (s *fakeService) restartParent() error {
	if !exists(s.Program) {
		return errors.New("the installed program does not start")
	}
	s.restart()
	return nil
}

type fakeServices struct{ pc *fakePC }

func (f fakeServices) of(s service.Service) *fakeService {
	all := f.pc.services()
	return all[slices.IndexFunc(all, func(known *fakeService) bool { return known.Program == s.Program })]
}

// Node chooses as service.Here does.
func (f fakeServices) Node() service.Service {
	user, machine := f.pc.forUser, f.pc.forMachine
	isForMachine := machine.isInstalled || f.pc.isAdmin && !user.HasRemains()
	if f.pc.system != "windows" || !user.isInstalled && isForMachine {
		return machine.Service
	}
	return user.Service
}

func (f fakeServices) Connect() service.Service    { return f.pc.client.Service }
func (f fakeServices) ForUser() service.Service    { return f.pc.forUser.Service }
func (f fakeServices) ForMachine() service.Service { return f.pc.forMachine.Service }

func (f fakeServices) Installed(s service.Service) bool  { return f.of(s).isInstalled }
func (fakeServices) CheckSoleNode(service.Service) error { return nil }

func (fakeServices) ProgramVersion(context.Context, service.Service) string { return "1.0.0" }

func (f fakeServices) IsActive(s service.Service) bool {
	if s.IsPerUser() {
		return f.of(s).isWanted
	}
	return f.of(s).isInstalled
}

func (f fakeServices) CheckInstallable(s service.Service) error {
	if !s.IsPerUser() && !f.pc.isAdmin {
		return errors.New("only an administrator can do this")
	}
	return nil
}

func (f fakeServices) Lock() (unlock func(), err error) {
	if f.pc.isLocked {
		return nil, errLocked
	}
	f.pc.isLocked = true
	return func() { f.pc.isLocked = false }, nil
}

func (f fakeServices) CopyProgram(s service.Service) error {
	return f.pc.writeStep("copy the program", does(func() {
		f.pc.write(s.Program+copyMark, "")
		f.pc.write(s.Program, "program")
	}))
}

func (f fakeServices) ReclaimData(_ context.Context, s service.Service, _ service.InstallingUser) error {
	if !s.IsPerUser() {
		return nil
	}
	return f.pc.step("reclaim the data", does(func() { f.of(s).lacksRights = false }))
}

func (f fakeServices) Activate(_ context.Context, s service.Service, _ service.InstallingUser) error {
	return cmp.Or(f.CheckInstallable(s), f.of(s).perform(f.of(s).activation()))
}

func (f fakeServices) Deactivate(_ context.Context, s service.Service) error {
	return cmp.Or(f.CheckInstallable(s), f.of(s).perform(f.of(s).deactivation()))
}

// RemoveFiles makes each file a step, and leaves the rest to the real method.
func (f fakeServices) RemoveFiles(s service.Service, names []string) (stays bool, err error) {
	for _, name := range names {
		if err := fakeDisk(f).RemoveAll(filepath.Join(s.Data, name)); err != nil {
			return false, err
		}
	}

	err = f.pc.step("remove the program", func() (err error) {
		if s.IsPerUser() {
			f.of(s).hasAccount = false
		}
		stays, err = s.RemoveFiles(nil)
		return err
	})
	return stays, err
}

type fakeParent struct{ pc *fakePC }

func (f fakeParent) Start(string) error {
	return f.pc.step("start the parent", does(f.pc.forUser.start))
}

func (f fakeParent) Stop(context.Context) error {
	return f.pc.step("stop the parent", does(f.pc.forUser.stop))
}

func (f fakeParent) Restart(context.Context, string) error {
	return f.pc.step("restart the parent", f.pc.forUser.restartParent)
}
