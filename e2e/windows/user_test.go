//go:build linux

package windows

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// These are the places of the two kinds of installation.
const (
	userFolder   = localAppData + `\Programs\OllamaMax`
	userProgram  = userFolder + `\ollamamax.exe`
	userData     = profile + `\.ollamamax`
	userShortcut = profile + `\AppData\Roaming\Microsoft\Windows\Start Menu\Programs\OllamaMax.lnk`
	userRunKey   = `HKCU\Software\Microsoft\Windows\CurrentVersion\Run`
	userAppKey   = `HKCU\Software\Microsoft\Windows\CurrentVersion\Uninstall\OllamaMax`

	machineProgram  = `C:\Program Files\OllamaMax\ollamamax.exe`
	machineFolder   = `C:\ProgramData\OllamaMax`
	machineShortcut = `C:\ProgramData\Microsoft\Windows\Start Menu\Programs\OllamaMax.lnk`
	machineKey      = `HKLM\SYSTEM\CurrentControlSet\Services\ollamamax`
)

func TestAUserInstallsUpgradesAndUninstallsWithoutAnAdministrator(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	const path = `%USERPROFILE%\bin;C:\tools\;`
	pc.run(t, "reg", "add", `HKCU\Environment`, "/v", "Path", "/t", "REG_EXPAND_SZ", "/d", path, "/f").succeeded(t)
	pc.login(t)
	pc.await(t, ollamaURL+"/api/tags")
	pc.create(t, ollamaURL, "story", enginePart("sentence.gguf"))

	output := pc.ollamamax(t, "install", "--join", nas.token(t)).succeeded(t, "has joined", "when you log in")
	if strings.Contains(output, "administrator's PowerShell") || strings.Contains(output, "your account") {
		t.Errorf("got advice that does not apply:\n%s", output)
	}
	identity := pc.nodeIdentity(t)
	pc.checkUserNode(t, identity)
	pc.checkRules(t, userProgram)
	if got := pc.registry(t, `HKCU\Environment`)["Path"]; got != path+";"+userFolder {
		t.Errorf("got the PATH %s, want the program's folder after %s", got, path)
	}

	t.Log("The commands work from the PATH, and find nothing wrong.")
	output = pc.run(t, "cmd", "/c", "cd \\ && ollamamax doctor").succeeded(t)
	if strings.Contains(strings.ToLower(output), "firewall") || strings.Contains(output, "administrator") {
		t.Errorf("doctor has found something that install has caused:\n%s", output)
	}
	pc.run(t, userProgram, "cache", "on").succeeded(t, "Done")

	t.Log("An administrator's terminal keeps the kind, and no rule is added twice.")
	calls := len(pc.calls(t, "netsh"))
	pc.runAsAdmin(t, downloaded, "install").succeeded(t, "when you log in")
	pc.checkUserNode(t, identity)
	pc.run(t, userProgram, "install").succeeded(t)
	if got := pc.calls(t, "netsh"); len(got) != calls {
		t.Errorf("got the further calls %q of netsh, want none", got[calls:])
	}

	t.Log("The node comes back after a reboot.")
	pc.reboot(t)
	pc.await(t, nodeURL+"/healthz")
	pc.checkUserNode(t, identity)

	t.Log("Terminals that still run old programs stop no upgrade.")
	followers := []*program{pc.followLog(t, userProgram)}
	pc.ollamamax(t, "install").succeeded(t)
	followers = append(followers, pc.followLog(t, userProgram))
	pc.ollamamax(t, "install").succeeded(t)
	pc.checkUserNode(t, identity)
	pc.checkFolder(t, userFolder, "ollamamax.exe", "ollamamax.exe.installed-by-itself")

	t.Log("The list of apps asks, also about the only replica of a model.")
	uninstall := pc.registry(t, userAppKey)["UninstallString"]
	window := pc.open(t, uninstall)
	window.expect(t, "Uninstall OllamaMax? [y/N]")
	window.enter(t, "")
	window.expect(t, "nothing was changed")
	window.close(t)
	pc.checkUserNode(t, identity)

	eventually(t, "nas lists the PC's model", func() bool { return nas.lists(nodeURL, "story") })
	window = pc.open(t, uninstall)
	window.expect(t, "Uninstall OllamaMax? [y/N]")
	window.enter(t, "y")
	window.expect(t, "or stop (s)?")
	window.enter(t, "f")
	window.expect(t, "OllamaMax is uninstalled")
	window.expect(t, "Press any key")
	window.press(t, "x")
	window.wait(t).succeeded(t)

	for _, follower := range followers {
		follower.kill()
	}
	pc.checkUninstalled(t)
	if got := pc.registry(t, `HKCU\Environment`)["Path"]; got != path {
		t.Errorf("got the PATH %s, want %s again", got, path)
	}
	if pc.exists(userData) {
		pc.checkFolder(t, userData)
	}
	if got := pc.generate(ollamaURL, "story"); got.status != 200 {
		t.Errorf("Ollama: got %+v, want a response", got)
	}
}

func TestAPerUserInstallationContinuesTheNodeOfServeAndLeavesItBehind(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	node := pc.serve(t)
	identity := pc.nodeIdentity(t)
	pc.write(t, userData+`\models\blobs\weights`, "a user's")

	pc.ollamamax(t, "install").failed(t, `"ollamamax serve" is running`)
	node.kill()
	pc.ollamamax(t, "uninstall", "--force").failed(t, "not installed")

	// These flags leave nothing to ask at a terminal.
	terminal := pc.terminal(t, `"`+downloaded+`" install --listen 127.0.0.1:11435 --take-port=false`)
	terminal.wait(t).succeeded(t, "If you passed flags")
	pc.ollamamax(t, "cache", "on").succeeded(t, "Done.")
	pc.checkUserNode(t, identity)
	pc.run(t, userProgram, "uninstall").succeeded(t, "was kept", "Deleted the KV cache")
	pc.checkUninstalled(t)
	pc.ollamamax(t, "uninstall", "--force").failed(t, "not installed")

	pc.serve(t)
	if got := pc.nodeIdentity(t); got != identity || !pc.exists(userData+`\models\blobs\weights`) {
		t.Errorf("got the node %v, want %v with its models", got, identity)
	}
}

func TestANodeChangesItsKindAndStaysTheSameMember(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	pc.login(t)
	pc.await(t, ollamaURL+"/api/tags")
	pc.runAsAdmin(t, downloaded, "install", "--join", nas.token(t)).succeeded(t, "at boot", "cannot see Ollama", "install --user")
	identity := pc.nodeIdentity(t)
	const setting = "telemetry:\n  log_level: debug # mine\n"
	pc.write(t, machineFolder+`\config.yaml`, pc.read(t, machineFolder+`\config.yaml`)+setting)

	checkService := func() {
		t.Helper()
		pc.await(t, nodeURL+"/healthz")
		if got := pc.nodeIdentity(t); got != identity || pc.registry(t, machineKey) == nil {
			t.Fatalf("got the node %v, want %v as a service", got, identity)
		}
		if pc.exists(userFolder) || pc.registry(t, userRunKey)["OllamaMax"] != "" || pc.registry(t, userAppKey) != nil {
			t.Error("a part of the per-user installation is left")
		}
		if got := pc.read(t, machineFolder+`\config.yaml`); !strings.Contains(got, setting) {
			t.Errorf("got the settings:\n%s\nwant:\n%s", got, setting)
		}
		pc.checkRules(t, machineProgram)
	}

	t.Log("Only an administrator can change the kind.")
	pc.ollamamax(t, "install").failed(t, "administrator")
	pc.ollamamax(t, "install", "--user").failed(t, "install --user` in an administrator's PowerShell")

	t.Log("A change that fails halfway goes back.")
	pc.write(t, userData+`\ledger\held`, "")
	release := pc.hold(t, userData+`\ledger\held`)
	pc.runAsAdmin(t, downloaded, "install", "--user").failed(t, "keeps its kind, and runs as before")
	release()
	pc.runAsAdmin(t, downloaded, "install").succeeded(t, "at boot")
	checkService()

	t.Log("The service becomes a per-user installation.")
	pc.runAsAdmin(t, downloaded, "install", "--user").succeeded(t, "has moved", "when you log in")
	pc.checkUserNode(t, identity)
	pc.checkRules(t, userProgram)
	if pc.exists(machineFolder) || pc.exists(machineProgram) || pc.registry(t, machineKey) != nil {
		t.Error("a part of the service is left")
	}

	t.Log("The power fails during the way back, and install finishes the change.")
	pc.background(t, testPrograms+`\admin.exe`, downloaded, "install", "--user=false")
	eventually(t, "the node has left the profile", func() bool { return pc.exists(machineFolder + `\data\boot`) })
	pc.reboot(t)
	pc.runAsAdmin(t, downloaded, "install").succeeded(t, "at boot")
	checkService()
	eventually(t, "nas sees the PC again", func() bool { return strings.Contains(nas.ollamamax(t, "status").output, "2 up") })
}

func TestTheServiceGetsNarrowRulesAndLeavesNoOldProgram(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	pc.runAsAdmin(t, downloaded, "install").succeeded(t)
	t.Run("rules", func(t *testing.T) { pc.checkRules(t, machineProgram) })

	follower := pc.followLog(t, machineProgram)
	pc.runAsAdmin(t, downloaded, "install").succeeded(t)
	pc.runAsAdmin(t, downloaded, "install").succeeded(t)
	pc.runAsAdmin(t, machineProgram, "uninstall").succeeded(t)
	follower.kill()
	pc.checkUninstalled(t)
}

func TestAWideRuleStaysAndDoctorSaysHowToReplaceIt(t *testing.T) {
	pc := newPC(t)
	pc.background(t, "OLLAMA_HOST=127.0.0.1:11433", ollamaExe, "serve")
	pc.await(t, "http://127.0.0.1:11433/api/tags")
	rule := []string{"netsh", "advfirewall", "firewall", "add", "rule", "name=OllamaMax", "dir=in", "action=allow", "program=" + userProgram}
	pc.runAsAdmin(t, rule...).succeeded(t)

	pc.ollamamax(t, "install").succeeded(t)
	if output := pc.ollamamax(t, "doctor").output; strings.Contains(output, "Firewall") {
		t.Errorf("doctor warns of a rule that exposes nothing:\n%s", output)
	}
	pc.ollamamax(t, "install", "--take-port=0.0.0.0").succeeded(t)
	if got := pc.calls(t, "netsh"); len(got) != 1 {
		t.Errorf("got the calls %q, want no change of the rule", got[1:])
	}

	pc.ollamamax(t, "doctor").printed(t, []string{"also on Public networks", "delete rule name=all dir=in 'program=" + userProgram + "'"})

	// Doctor finds the open port also if it cannot use the settings, as with those of a service.
	settings := pc.read(t, userData+`\config.yaml`)
	pc.write(t, userData+`\config.yaml`, "[")
	pc.ollamamax(t, "doctor").printed(t, []string{"also on Public networks"})
	pc.write(t, userData+`\config.yaml`, settings)

	pc.runAsAdmin(t, "netsh", "advfirewall", "firewall", "delete", "rule", "name=all", "dir=in", "program="+userProgram).succeeded(t)
	pc.ollamamax(t, "doctor").printed(t, []string{"has no rule"})
	pc.ollamamax(t, "install").succeeded(t)
	pc.checkRules(t, userProgram)
	if output := pc.ollamamax(t, "doctor").output; strings.Contains(output, "Firewall") {
		t.Errorf("doctor still warns:\n%s", output)
	}
}

func TestInstallReplacesTheBlockRulesOfACancelledQuestion(t *testing.T) {
	pc := newPC(t)
	for _, protocol := range []string{"TCP", "UDP"} {
		pc.runAsAdmin(t, "netsh", "advfirewall", "firewall", "add", "rule", "name=OllamaMax", "dir=in", "action=block", "protocol="+protocol,
			"profile=private", "program="+strings.ToLower(userProgram), "id="+protocol+" Query User{1}"+userProgram).succeeded(t)
	}

	pc.ollamamax(t, "install").succeeded(t)
	pc.checkRules(t, userProgram)
}

func TestTheStartMenuOpensTheWebUI(t *testing.T) {
	pc := newPC(t)
	pc.startOllama(t)
	pc.ollamamax(t, "install").succeeded(t)
	if !pc.exists(userShortcut) {
		t.Errorf("got no %s, want one", userShortcut)
	}

	t.Log("The window closes by itself, unless the node has to be started.")
	pc.open(t, `"`+userProgram+`" ui`).wait(t).succeeded(t)
	clickCheckSignIn(t, pc, 1)
	pc.powerOff(t)
	pc.powerOn(t)
	window := pc.open(t, `"`+userProgram+`" ui`)
	window.expect(t, "its node does not respond")
	clickCheckSignIn(t, pc, 2)
	window.close(t)

	t.Log("The entry moves with the kind of installation, and goes with it.")
	pc.runAsAdmin(t, downloaded, "install", "--user=false").succeeded(t)
	if pc.exists(userShortcut) || !pc.exists(machineShortcut) {
		t.Errorf("got an entry for the user: %t, and for all users: %t; want only the second", pc.exists(userShortcut), pc.exists(machineShortcut))
	}

	// Only this entry can be opened, because Wine's shortcuts lose the characters of the user's name.
	pc.background(t, "start", machineShortcut)
	clickCheckSignIn(t, pc, 3)
	pc.runAsAdmin(t, machineProgram, "uninstall").succeeded(t)
	pc.checkUninstalled(t)

	t.Log("No helper waits to delete the program that has uninstalled itself. Windows does that at the next boot.")
	if got := slices.Concat(pc.processes(t, "cmd.exe"), pc.processes(t, "ping.exe")); len(got) > 0 {
		t.Errorf("got the processes %+v, want none", got)
	}
	oldPrograms := func() []string {
		files, _ := filepath.Glob(pc.path(localAppData + `\Temp\ollamamax.exe*`))
		return files
	}
	if got := oldPrograms(); len(got) != 1 {
		t.Errorf("got %q in the temporary folder, want the program", got)
	}
	pc.reboot(t)
	eventually(t, "the temporary folder has no program", func() bool { return len(oldPrograms()) == 0 })
}

func TestTheConnectServiceStillNeedsAnAdministrator(t *testing.T) {
	pc := newPC(t)
	const cluster = "http://127.0.0.1:11500"
	node := pc.background(t, downloaded, "serve", "--data-dir", `C:\other`, "--listen", "127.0.0.1:11500")
	pc.await(t, cluster+"/healthz")
	created := pc.ollamamax(t, "key", "create", "pc", "--api", cluster).succeeded(t)
	key := slices.MaxFunc(strings.Fields(created), func(a, b string) int { return len(a) - len(b) })

	pc.ollamamax(t, "install", "--connect", cluster, "--token", key).failed(t, "administrator")
	pc.runAsAdmin(t, downloaded, "install", "--connect", cluster, "--token", key).succeeded(t, "The cluster is at "+ollamaURL)
	pc.ollamamax(t, "install", "--user").failed(t, "runs the connect service", "administrator's PowerShell")
	pc.runAsAdmin(t, machineProgram, "uninstall").succeeded(t, "API key is deleted")
	node.kill()
	pc.checkUninstalled(t)
}

func TestAPerUserInstallationCopesWithAnUnusualPC(t *testing.T) {
	pc := newPC(t)

	t.Run("another user's node has the port", func(t *testing.T) {
		other := pc.serve(t, "--data-dir", `C:\other`)
		defer other.kill()
		pc.ollamamax(t, "install").failed(t, "another OllamaMax is running")
		if pc.exists(userFolder) || pc.exists(userData+`\installed`) {
			t.Error("something was installed")
		}
	})

	t.Run("the Ollama is not this user's", func(t *testing.T) {
		// Wine has only one account, but cannot see a process of Linux either.
		ollama := exec.Command(enginePart("bin/ollama"), "serve")
		ollama.Env = []string{"HOME=" + t.TempDir(), "OLLAMA_NO_CLOUD=1"}
		defer pc.start(t, ollama).kill()
		pc.await(t, ollamaURL+"/api/tags")

		pc.ollamamax(t, "install").succeeded(t, "does not run under your account")
		pc.ollamamax(t, "uninstall").succeeded(t)
	})

	t.Run("no Ollama, no PATH, and folders with special characters", func(t *testing.T) {
		const folder = `C:\R&D (50%i%) !OS! ^`
		check(t, os.MkdirAll(pc.path(folder+`\Temp`), 0o700))
		inBatch := strings.ReplaceAll(folder, "%", "%%")
		pc.write(t, downloads+`\odd.bat`, "@set \"LOCALAPPDATA="+inBatch+"\"\r\n@set \"TMP="+inBatch+"\\Temp\"\r\n@ollamamax.exe %1\r\n")

		pc.run(t, "cmd", "/c", "odd.bat install").succeeded(t, "when you log in", "ollama is not running")
		if got, want := pc.registry(t, `HKCU\Environment`)["Path"], `%LOCALAPPDATA%\Programs\OllamaMax`; got != want {
			t.Errorf("got the PATH %s, want %s", got, want)
		}

		follower := pc.followLog(t, folder+`\Programs\OllamaMax\ollamamax.exe`)
		pc.run(t, "cmd", "/c", "odd.bat uninstall").succeeded(t)
		follower.kill()
		pc.checkUninstalled(t)
		if got, found := pc.registry(t, `HKCU\Environment`)["Path"]; found {
			t.Errorf("got the PATH %q, want none again", got)
		}
	})

	t.Run("the firewall cannot be changed, and the PATH is no text", func(t *testing.T) {
		const netsh = `C:\windows\system32\netsh.exe`
		pc.write(t, netsh, "damaged")
		defer pc.copyIn(t, netsh, built("netsh.exe"))
		pc.run(t, "reg", "add", `HKCU\Environment`, "/v", "Path", "/t", "REG_DWORD", "/d", "1").succeeded(t)

		pc.ollamamax(t, "install").succeeded(t, "rules could not be added", "could not be added to your PATH", "OllamaMax is running")
		pc.ollamamax(t, "uninstall").succeeded(t)
		pc.run(t, "reg", "delete", `HKCU\Environment`, "/v", "Path", "/f").succeeded(t)
		pc.checkUninstalled(t)
	})

	t.Run("uninstall fails halfway", func(t *testing.T) {
		pc.ollamamax(t, "install").succeeded(t)
		release := pc.hold(t, userData+`\boot`)
		pc.run(t, userProgram, "uninstall").failed(t, "repeat")
		release()
		if pc.registry(t, userAppKey) == nil {
			t.Error("the list of apps cannot repeat the uninstallation")
		}

		pc.run(t, userProgram, "uninstall").succeeded(t)
		pc.checkUninstalled(t)
	})

	for name, step := range map[string]string{"the mark": userData + `\installed`, "the program": userProgram, "the start": userData + `\boot`} {
		interrupt := func(t *testing.T) {
			pc.background(t, downloaded, "install")
			eventually(t, step+" exists", func() bool { return pc.exists(step) })
			// Under Wine, killing only the command can leave a child that it was just creating suspended for ever.
			pc.powerOff(t)
			pc.powerOn(t)
		}
		t.Run("install is interrupted after "+name, func(t *testing.T) {
			interrupt(t)
			pc.ollamamax(t, "uninstall", "--force").succeeded(t)
			pc.checkUninstalled(t)

			interrupt(t)
			pc.ollamamax(t, "install").succeeded(t, "OllamaMax is running")
			pc.ollamamax(t, "uninstall").succeeded(t)
			pc.checkUninstalled(t)
		})
	}
}

// userIdentity names a node and its cluster.
type userIdentity struct {
	Self    string `json:"self"`
	Cluster string `json:"cluster_id"`
}

func (pc *windowsPC) nodeIdentity(t *testing.T) (identity userIdentity) {
	t.Helper()
	eventually(t, "the node tells its identity", func() bool {
		status := pc.get(nodeURL + "/api/v1/cluster/status")
		if status.status == 200 {
			identity = decode[userIdentity](t, status.body)
		}
		return identity.Self != "" && identity.Cluster != ""
	})
	return identity
}

// checkUserNode checks that a node runs as a per-user installation, and starts at login.
func (pc *windowsPC) checkUserNode(t *testing.T, want userIdentity) {
	t.Helper()
	if got := pc.nodeIdentity(t); got != want {
		t.Fatalf("got the node %v, want %v", got, want)
	}
	if got, want := pc.registry(t, userRunKey)["OllamaMax"], `"`+userProgram+`" supervise`; got != want {
		t.Errorf("got %q in the Run key, want %q", got, want)
	}

	running := slices.DeleteFunc(pc.processes(t, "ollamamax.exe"), func(p process) bool { return strings.Contains(p.CommandLine, "logs") })
	if len(running) != 2 || slices.ContainsFunc(running, func(p process) bool { return p.IsElevated }) {
		t.Errorf("got %+v, want a parent and a node, both unelevated", running)
	}
}

// checkRules checks that the firewall has the usual rules for a program, and no others.
func (pc *windowsPC) checkRules(t *testing.T, program string) {
	t.Helper()
	var got []string
	for _, rule := range pc.firewallRules(t) {
		got = append(got, strings.Join([]string{rule["program"], rule["protocol"], rule["localport"], rule["profile"]}, " "))
	}
	slices.Sort(got)

	var want []string
	for _, rule := range []string{"TCP 11434 private,domain", "TCP 11435 any", "TCP 11436 any", "UDP 11436 any", "UDP 5353 any"} {
		want = append(want, program+" "+rule)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the firewall's rules (-want +got):\n%s", diff)
	}
}

// followLog keeps a program running, as a forgotten terminal does.
func (pc *windowsPC) followLog(t *testing.T, path string) *program {
	t.Helper()
	follower := pc.background(t, path, "logs", "--follow")
	eventually(t, "the log is shown", func() bool { return follower.output() != "" })
	if follower.hasEnded() {
		t.Fatalf("logs --follow has ended:\n%s", follower.output())
	}
	return follower
}

func (pc *windowsPC) checkFolder(t *testing.T, folder string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(pc.path(folder))
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if err != nil || len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("got %q and the error %v in %s, want %q", got, err, folder, want)
	}
}

// checkUninstalled checks that neither kind has left a program, a process, a key or a rule.
func (pc *windowsPC) checkUninstalled(t *testing.T) {
	t.Helper()
	var left []string
	defer func() {
		if len(left) > 0 {
			t.Logf("these files are left: %q, and these processes: %+v", left, pc.processes(t, "ollamamax.exe"))
		}
	}()
	eventually(t, "no copy of the program is left outside the temporary folder", func() bool {
		left = nil
		_ = filepath.WalkDir(pc.path(`C:\`), func(path string, _ fs.DirEntry, _ error) error {
			// A program that was still running is left to Windows' cleaning of temporary files.
			isTemporary := strings.EqualFold(filepath.Base(filepath.Dir(path)), "Temp")
			if strings.HasPrefix(filepath.Base(path), "ollamamax.exe") && path != pc.path(downloaded) && !isTemporary {
				left = append(left, path)
			}
			return nil
		})
		return len(left) == 0
	})

	for what, isLeft := range map[string]bool{
		"a process":              len(pc.processes(t, "ollamamax.exe")) > 0,
		"the folder":             pc.exists(userFolder) || pc.exists(`C:\Program Files\OllamaMax`),
		"the mark":               pc.exists(userData + `\installed`),
		"the Start menu's entry": pc.exists(userShortcut) || pc.exists(machineShortcut),
		"the Run key":            pc.registry(t, userRunKey)["OllamaMax"] != "",
		"the app's entry":        pc.registry(t, userAppKey) != nil,
		"the PATH's entry":       strings.Contains(pc.registry(t, `HKCU\Environment`)["Path"], "OllamaMax"),
		"a firewall rule":        len(pc.firewallRules(t)) > 0,
	} {
		if isLeft {
			t.Errorf("%s is left", what)
		}
	}
}
