package setup

import (
	"context"
	"os"
	"os/exec"
	"slices"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
)

// OllamaSetup is one way to run Ollama, with the steps that move it to port 11433 and back.
type OllamaSetup struct{ Move, MoveBack string }

const (
	restartApp = ", then quit the Ollama app and open it again"
	// With this setting, the app ignores OLLAMA_HOST.
	unexposeApp = `. "Expose Ollama to the network" must be off in its settings`
	// That command writes the address in OLLAMA_HOST into a program's settings.
	launchAgain = ". Run `ollama launch` again for the programs that you have set up with it"

	// `brew services` adds the lines of this file to a service's environment, and the last line for a variable counts.
	// Unlike `launchctl setenv`, that lasts across reboots.
	brewFile = "~/.homebrew/services/ollama.env"
	brewLine = "OLLAMA_HOST=" + netx.MovedOllama
)

var (
	windowsApp = OllamaSetup{
		Move: "Run `setx OLLAMA_HOST localhost:11433`" + restartApp + " from the Start menu" + unexposeApp,
		MoveBack: "Delete OLLAMA_HOST with `[Environment]::SetEnvironmentVariable('OLLAMA_HOST', [NullString]::Value, 'User')` in PowerShell, " +
			"or set its earlier value" + restartApp + " from the Start menu" + launchAgain,
	}
	movedWindowsApp = OllamaSetup{
		Move: "Quit the Ollama app, and run `ollamamax install --take-port` at a terminal" + unexposeApp +
			". To keep it on, run `ollamamax install --take-port=false`",
		MoveBack: windowsApp.MoveBack,
	}
	macApp = OllamaSetup{
		Move:     "Run `launchctl setenv OLLAMA_HOST localhost:11433`" + restartApp + unexposeApp + ". Repeat this after each reboot",
		MoveBack: "Run `launchctl unsetenv OLLAMA_HOST`" + restartApp + launchAgain,
	}
	homebrewService = OllamaSetup{
		Move: "Run `mkdir -p ~/.homebrew/services && printf '\\n" + brewLine + "\\n' >> " + brewFile + "` " +
			"and `brew services restart ollama`. That needs a current Homebrew. " +
			"If you have set XDG_CONFIG_HOME, use $XDG_CONFIG_HOME/homebrew in place of ~/.homebrew",
		MoveBack: "Remove the line " + brewLine + " from " + brewFile + ", " +
			"and run `launchctl unsetenv OLLAMA_HOST` and `brew services restart ollama`",
	}

	ollamaSnap = OllamaSetup{
		Move:     "Run `sudo snap set ollama host=127.0.0.1:11433`",
		MoveBack: "Run `sudo snap set ollama host=127.0.0.1:11434`",
	}
	ollamaContainer = OllamaSetup{
		Move: "Create Ollama's container again with the same volume, and with -p 127.0.0.1:11433:11434 as its only port. " +
			"If it had -p 11434:11434, use --take-port=0.0.0.0",
		MoveBack: "Create Ollama's container again with the same volume, and with its earlier port, such as -p 127.0.0.1:11434:11434",
	}
	ollamaUnit = OllamaSetup{
		Move: "Set OLLAMA_HOST=127.0.0.1:11433 in Ollama's service, and restart it. " +
			"Or run `sudo systemctl start ollama`, and let `sudo ollamamax install --take-port` move it for you",
		MoveBack: "Remove port 11433 from the OLLAMA_HOST of Ollama's service, and restart it",
	}
	ollamaByHand = OllamaSetup{
		Move:     "Start `ollama serve` with OLLAMA_HOST=localhost:11433 from now on",
		MoveBack: "Start `ollama serve` without OLLAMA_HOST=localhost:11433 from now on",
	}
)

// ollamaSigns are what a machine shows of its Ollama.
type ollamaSigns struct {
	system, home string
	exists       func(path string) bool
	isOnPath     func(program string) bool
	isNative     bool // a process with this machine's files runs an engine
	isContained  bool // an Ollama responds, but no process with this machine's files runs it
	isMovedByUs  bool // install has moved the desktop app, and can do so again
}

// FindOllamaSetup returns how this machine most likely runs Ollama.
func (h Host) FindOllamaSetup(ctx context.Context) OllamaSetup {
	hasOllama := func(address string) bool {
		return portkeeper.Identify(ctx, h.Network, address) == portkeeper.Ollama
	}
	responds := hasOllama(netx.MovedOllama) || hasOllama(netx.UsualOllama)
	isNative := h.Ollama.IsNative(ctx)

	return ollamaSigns{
		system:      h.System,
		home:        h.Account.Home,
		isNative:    isNative,
		isContained: responds && !isNative,
		isMovedByUs: h.hasMovedApp(ctx) && h.Services.Node().IsPerUser(),
		exists: func(path string) bool {
			_, err := os.Stat(path)
			return err == nil
		},
		isOnPath: func(program string) bool {
			_, err := exec.LookPath(program)
			return err == nil
		},
	}.setup()
}

func (s ollamaSigns) setup() OllamaSetup {
	hasAny := func(paths ...string) bool { return slices.ContainsFunc(paths, s.exists) }
	hasApp := hasAny(service.OllamaApplication(s.system, s.home)...)
	hasContainers := s.isOnPath("docker") || s.isOnPath("podman")

	switch {
	case s.isMovedByUs:
		return movedWindowsApp
	case hasAny("/snap/ollama/current"):
		return ollamaSnap
	case hasContainers && s.isContained:
		return ollamaContainer
	case s.system == "windows":
		return windowsApp
	case hasApp:
		return macApp
	case s.system == "darwin" && hasAny("/opt/homebrew/opt/ollama", "/usr/local/opt/ollama"):
		return homebrewService
	case hasAny("/etc/systemd/system/ollama.service", "/usr/lib/systemd/system/ollama.service"):
		return ollamaUnit
	case hasContainers && !s.isNative && !s.isOnPath("ollama"):
		return ollamaContainer
	}
	return ollamaByHand
}
