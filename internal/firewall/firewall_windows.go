package firewall

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"unsafe"

	"github.com/go-ole/go-ole"
	"github.com/go-ole/go-ole/oleutil"
	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"github.com/ollamamax/ollamamax/internal/lib/com"
)

// policyKey has the firewall's local settings. Every user may read it.
const policyKey = `SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy\`

// Read returns what the firewall does with connections to a program. It does not see the rules of a Group Policy.
func Read(program string) (State, error) {
	rules, err := readRules(program)
	if err != nil && !errors.Is(err, registry.ErrNotExist) {
		return State{}, fmt.Errorf("read the rules of Windows Firewall: %w", err)
	}
	return State{Program: program, Rules: rules, Networks: currentProfiles(), Off: profilesTurnedOff()}, nil
}

func readRules(program string) (rules []Rule, err error) {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, policyKey+"FirewallRules", registry.QUERY_VALUE)
	if err != nil {
		return nil, err
	}
	defer key.Close()

	expand := func(path string) string {
		// A path that cannot be expanded becomes "", and matches no program.
		expanded, _ := registry.ExpandString(path)
		return expanded
	}
	ids, err := key.ReadValueNames(0)
	for _, id := range ids {
		// After an error, the value was deleted meanwhile or is not a string, and the empty text is no rule.
		text, _, _ := key.GetStringValue(id)
		for _, r := range RulesFor(program, []string{text}, expand) {
			r.isFromPrompt = strings.HasPrefix(id, "TCP Query User{") || strings.HasPrefix(id, "UDP Query User{")
			rules = append(rules, r)
		}
	}
	return rules, err
}

func profilesTurnedOff() (off Profiles) {
	for name, profile := range map[string]Profiles{"DomainProfile": Domain, "StandardProfile": Private, "PublicProfile": Public} {
		key, err := registry.OpenKey(registry.LOCAL_MACHINE, policyKey+name, registry.QUERY_VALUE)
		if err != nil {
			continue
		}
		if enabled, _, err := key.GetIntegerValue("EnableFirewall"); err == nil && enabled == 0 {
			off |= profile
		}
		_ = key.Close()
	}
	return off
}

// currentProfiles returns the profiles of the connected networks, or 0 if the firewall does not tell them.
func currentProfiles() Profiles {
	defer com.Enter()()

	object, err := oleutil.CreateObject("HNetCfg.FwPolicy2")
	if err != nil {
		return 0
	}
	defer object.Release()
	policy, err := object.QueryInterface(ole.IID_IDispatch)
	if err != nil {
		return 0
	}
	defer policy.Release()

	profiles, err := oleutil.GetProperty(policy, "CurrentProfileTypes")
	if err != nil {
		return 0
	}
	return Profiles(profiles.Val) & AllProfiles
}

// netshPath does not search the PATH, in which a user's folder may come first.
func netshPath() (string, error) {
	system, err := windows.GetSystemDirectory()
	return filepath.Join(system, "netsh.exe"), err
}

// NeedsConsent reports whether Windows has to ask the user before the rules can be changed.
func NeedsConsent() bool { return !windows.GetCurrentProcessToken().IsElevated() }

// shellExecuteInfo is SHELLEXECUTEINFOW.
type shellExecuteInfo struct {
	size, mask                        uint32
	window                            windows.HWND
	verb, file, parameters, directory *uint16
	show                              int32
	instance, idList                  uintptr
	class                             *uint16
	classKey                          windows.Handle
	hotKey                            uint32
	icon, process                     windows.Handle
}

// RunElevated has Windows ask for an administrator's consent, runs a program without a window, and waits for it to end.
// It returns ErrRefused if the user refuses or does not answer.
func RunElevated(program string, args []string) error {
	file, fileErr := windows.UTF16PtrFromString(program)
	line, lineErr := windows.UTF16PtrFromString(commandLine(args))
	if err := errors.Join(fileErr, lineErr); err != nil {
		return err
	}
	defer com.Enter()()

	const (
		keepProcess   = 0x40  // SEE_MASK_NOCLOSEPROCESS
		noAsync       = 0x100 // SEE_MASK_NOASYNC
		noErrorDialog = 0x400 // SEE_MASK_FLAG_NO_UI
	)
	// The prompt comes to the front only if its owner is the foreground window.
	info := shellExecuteInfo{
		mask:       keepProcess | noAsync | noErrorDialog,
		window:     windows.GetForegroundWindow(),
		verb:       windows.StringToUTF16Ptr("runas"),
		file:       file,
		parameters: line,
		show:       windows.SW_HIDE,
	}
	info.size = uint32(unsafe.Sizeof(info))

	ok, _, err := windows.NewLazySystemDLL("shell32.dll").NewProc("ShellExecuteExW").Call(uintptr(unsafe.Pointer(&info)))
	switch {
	case ok == 0 && errors.Is(err, windows.ERROR_CANCELLED):
		return ErrRefused
	case ok == 0:
		return fmt.Errorf("ask for an administrator's consent: %w", err)
	}
	defer windows.CloseHandle(info.process)
	return awaitSuccess(info.process)
}

func commandLine(args []string) (line string) {
	for _, arg := range args {
		line += " " + windows.EscapeArg(arg)
	}
	return line
}

func awaitSuccess(process windows.Handle) error {
	event, err := windows.WaitForSingleObject(process, uint32(applyTimeout.Milliseconds()))
	if err != nil {
		return err
	}
	if event != windows.WAIT_OBJECT_0 {
		return errors.New("netsh does not respond")
	}

	var status uint32
	if err := windows.GetExitCodeProcess(process, &status); err != nil {
		return err
	}
	if status != 0 {
		return fmt.Errorf("netsh has failed with exit status %d", status)
	}
	return nil
}
