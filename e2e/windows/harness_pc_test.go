//go:build linux

package windows

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// These are paths on a PC. tools/wine.sh chooses the user's name.
const (
	profile      = `C:\users\Анна Lee 李`
	localAppData = profile + `\AppData\Local`
	downloads    = profile + `\Downloads`
	downloaded   = downloads + `\ollamamax.exe` // the build that is tested

	ollamaFolder   = localAppData + `\Programs\Ollama`
	ollamaExe      = ollamaFolder + `\ollama.exe`
	ollamaApp      = ollamaFolder + `\ollama app.exe`
	ollamaModels   = profile + `\.ollama\models`
	manifestsPin   = ollamaModels + `\manifests\desktop.ini`
	ollamaShortcut = profile + `\AppData\Roaming\Microsoft\Windows\Start Menu\Programs\Startup\Ollama.lnk`

	testPrograms = `C:\tests`
)

// windowsPC is a Wine prefix in a network of its own.
type windowsPC struct {
	*machine
	server *program // Wine's server, while the PC is on
}

// newPC returns a PC that is switched on, with Ollama installed and our program in Downloads. Nobody has logged in, so Ollama
// does not run yet: call login or startOllama. The test runs in parallel with the others.
func newPC(t *testing.T) *windowsPC {
	t.Helper()
	if os.Getenv("OLLAMAMAX_WINE_ROOT") == "" {
		t.Skip("only `make windows` runs this test")
	}
	t.Parallel()

	pc := &windowsPC{machine: newMachine(t)}
	pc.start(t, exec.Command("cp", "-a", part("prefix"), filepath.Join(pc.folder, ".wine"))).finish(t).succeeded(t)
	for path, source := range map[string]string{
		downloaded: windowsBuild(),
		ollamaExe:  part("ollama.exe"),
		ollamaApp:  built("app.exe"),

		ollamaFolder + `\lib\ollama\llama-server.exe`:   built("llama-server.exe"),
		ollamaFolder + `\lib\ollama\llama-quantize.exe`: built("llama-server.exe"),

		`C:\windows\system32\netsh.exe`:  built("netsh.exe"),
		`C:\windows\system32\icacls.exe`: built("recorder.exe"),
		testPrograms + `\browser.exe`:    built("recorder.exe"),
		testPrograms + `\explorer.exe`:   built("explorer.exe"),
		testPrograms + `\admin.exe`:      built("admin.exe"),
		testPrograms + `\env.exe`:        built("env.exe"),
		testPrograms + `\hold.exe`:       built("hold.exe"),
		testPrograms + `\probe.exe`:      built("probe.exe"),
	} {
		pc.copyIn(t, path, source)
	}
	pc.write(t, ollamaShortcut, `"`+ollamaApp+`"`)

	// The other end of the cable is in the PC's network until a Linux machine takes it.
	pc.configure(t, "ip link add eth0 type veth peer name cable; ip address add "+pcAddress+"/24 dev eth0; ip link set eth0 up; ip link set cable up")
	pc.start(t, exec.Command(built("llama-server"), enginePart("lib/ollama"), pc.path(`C:\`)))
	pc.powerOn(t)
	return pc
}

// path translates a path on C: into the file's path on Linux, where case matters.
func (pc *windowsPC) path(windowsPath string) string {
	return filepath.Join(pc.folder, ".wine", "drive_c", strings.ReplaceAll(strings.TrimPrefix(windowsPath, `C:`), `\`, "/"))
}

func (pc *windowsPC) exists(path string) bool {
	_, err := os.Stat(pc.path(path))
	return err == nil
}

func (pc *windowsPC) read(t *testing.T, path string) string {
	t.Helper()
	return string(readFile(t, pc.path(path)))
}

func (pc *windowsPC) write(t *testing.T, path, text string) {
	t.Helper()
	writeFile(t, pc.path(path), []byte(text))
}

// copyIn copies a file of Linux to the PC, in place of any that is there.
func (pc *windowsPC) copyIn(t *testing.T, path, source string) {
	t.Helper()
	check(t, os.RemoveAll(pc.path(path)))
	writeFile(t, pc.path(path), readFile(t, source))
}

// command prepares a Windows program. Its environment is that of the registry. Words such as NAME=VALUE before it add other variables.
func (pc *windowsPC) command(words ...string) *exec.Cmd {
	first := slices.IndexFunc(words, func(word string) bool { return !strings.Contains(word, "=") })
	cmd := exec.Command("/wine", words[first:]...)
	cmd.Env = append([]string{"HOME=" + pc.folder}, words[:first]...)
	cmd.Dir = pc.path(downloads)
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: os.Getenv("OLLAMAMAX_WINE_ROOT")}
	return cmd
}

// run runs a program to its end, unelevated and without a console, as a script does. The words are those of command.
func (pc *windowsPC) run(t *testing.T, words ...string) result {
	t.Helper()
	return pc.background(t, words...).finish(t)
}

// runAsAdmin is run with "Run as administrator".
func (pc *windowsPC) runAsAdmin(t *testing.T, words ...string) result {
	t.Helper()
	return pc.run(t, append([]string{testPrograms + `\admin.exe`}, words...)...)
}

// background is run without the wait.
func (pc *windowsPC) background(t *testing.T, words ...string) *program {
	t.Helper()
	return pc.start(t, pc.command(words...))
}

// ollamamax runs the program in Downloads.
func (pc *windowsPC) ollamamax(t *testing.T, args ...string) result {
	t.Helper()
	return pc.run(t, append([]string{downloaded}, args...)...)
}

// ollama runs Ollama's command against the server at a URL.
func (pc *windowsPC) ollama(t *testing.T, url string, args ...string) result {
	t.Helper()
	return pc.run(t, append([]string{testPrograms + `\env.exe`, "OLLAMA_HOST=" + url, ollamaExe}, args...)...)
}

// startOllama runs `ollama serve` without the desktop app, and waits for it.
func (pc *windowsPC) startOllama(t *testing.T) {
	t.Helper()
	pc.background(t, ollamaExe, "serve")
	pc.await(t, ollamaURL+"/api/tags")
}

// serve runs `ollamamax serve`, and waits for it.
func (pc *windowsPC) serve(t *testing.T, args ...string) *program {
	t.Helper()
	node := pc.background(t, append([]string{downloaded, "serve"}, args...)...)
	pc.await(t, nodeURL+"/healthz")
	return node
}

// create makes a model from a GGUF file of Linux, with `ollama create` against the server at a URL. The lines go into its Modelfile.
func (pc *windowsPC) create(t *testing.T, url, model, gguf string, lines ...string) {
	t.Helper()
	if url != nodeURL {
		// Ollama removes this folder if it is empty, and fails if a list has it open. Tests ask for lists, and a node polls until Ollama
		// has a model, whose path shows the folder to watch.
		pc.write(t, manifestsPin, "")
	}

	pc.copyIn(t, downloads+`\weights.gguf`, gguf)
	pc.write(t, downloads+`\Modelfile`, "FROM ./weights.gguf\r\n"+strings.Join(lines, "\r\n"))
	pc.ollama(t, url, "create", model).succeeded(t)
}

// hold keeps files open as a backup program does, until release is called.
func (pc *windowsPC) hold(t *testing.T, paths ...string) (release func()) {
	t.Helper()
	holder := pc.interact(t, append([]string{testPrograms + `\hold.exe`}, paths...)...)
	holder.expect(t, "holding")
	return func() { holder.close(t) }
}

// powerOn boots the PC, which starts its services.
func (pc *windowsPC) powerOn(t *testing.T) {
	t.Helper()
	pc.server = pc.background(t, "--server", "--foreground", "--persistent")
	pc.owner.Cleanup(func() { pc.powerOff(pc.owner) })

	// A program that finds no server would start one of its own.
	eventually(t, "Wine's server listens", func() bool {
		sockets, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/unix", pc.server.cmd.Process.Pid))
		return strings.Contains(string(sockets), "socket")
	})

	// The services inherit the output of the first program.
	pc.background(t, "cmd", "/c", "exit").wait(t).succeeded(t)
}

// powerOff ends all programs without a warning. The registry is saved.
func (pc *windowsPC) powerOff(t *testing.T) {
	t.Helper()
	if pc.server.hasEnded() {
		return
	}
	check(t, pc.server.cmd.Process.Signal(syscall.SIGINT))
	pc.server.wait(t)
}

// login starts the commands of the user's Run key, and Ollama's app from the Startup folder. It does not wait for them.
func (pc *windowsPC) login(t *testing.T) {
	t.Helper()
	pc.interact(t, testPrograms+`\explorer.exe`, "login").expect(t, "logged in")
}

// reboot switches the PC off and on, and logs in.
func (pc *windowsPC) reboot(t *testing.T) {
	t.Helper()
	pc.powerOff(t)
	pc.powerOn(t)
	pc.login(t)
}

// process is a Windows process.
type process struct {
	ID, Parent        int
	Name, CommandLine string
	IsElevated        bool
}

// processes lists the processes with a name such as ollama.exe.
func (pc *windowsPC) processes(t *testing.T, name string) []process {
	t.Helper()
	all := decode[[]process](t, pc.run(t, testPrograms+`\probe.exe`, "processes").succeeded(t))
	return slices.DeleteFunc(all, func(p process) bool { return !strings.EqualFold(p.Name, name) })
}

// kill ends a process as Task Manager does.
func (pc *windowsPC) kill(t *testing.T, p process) {
	t.Helper()
	pc.run(t, "taskkill", "/F", "/PID", strconv.Itoa(p.ID)).succeeded(t)
}

// registry returns the values of a key such as HKCU\Environment, or nil if there is no such key.
func (pc *windowsPC) registry(t *testing.T, key string) map[string]string {
	t.Helper()
	return decode[map[string]string](t, pc.run(t, testPrograms+`\probe.exe`, "values", key).succeeded(t))
}

// calls returns the arguments of each call so far of netsh, icacls or browser.
func (pc *windowsPC) calls(t *testing.T, program string) (calls [][]string) {
	t.Helper()
	text, _ := os.ReadFile(pc.path(testPrograms + `\` + program + ".calls"))
	for line := range strings.Lines(string(text)) {
		calls = append(calls, decode[[]string](t, line))
	}
	return calls
}

// firewallRules returns the rules that netsh has now, each as the map of its arguments, such as name, program and profile.
func (pc *windowsPC) firewallRules(t *testing.T) []map[string]string {
	t.Helper()
	const rules = testPrograms + `\firewall.json`
	if !pc.exists(rules) {
		return nil
	}
	return decode[[]map[string]string](t, pc.read(t, rules))
}
