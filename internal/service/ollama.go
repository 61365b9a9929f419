package service

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// ollama is the Ollama application of the user who installs the service on Windows or macOS. The service sends it prompts and models over
// HTTP, as any client does. For a split model, the service also starts the programs itself.
type ollama struct {
	programs []string // the folders of Ollama and llama.cpp, which may be on this user's PATH only
	models   string
}

// OllamaApplication returns the paths at which the Ollama application of a user on Windows or macOS has its program.
func OllamaApplication(system, home string) []string {
	const inApp = "Applications/Ollama.app/Contents/Resources/ollama"
	switch system {
	case "windows":
		return []string{filepath.Join(home, "AppData", "Local", "Programs", "Ollama", "ollama.exe")}
	case "darwin":
		return []string{"/" + inApp, filepath.Join(home, inApp)}
	}
	return nil
}

// findOllama looks for a user's Ollama as that user's terminal does, and where the application usually is.
func findOllama(system, home string) ollama {
	o := ollama{models: strings.Trim(os.Getenv("OLLAMA_MODELS"), `"' `)}
	if o.models == "" {
		o.models = filepath.Join(home, ".ollama", "models")
	}

	candidates := append([]string{"ollama", "llama-server", "ggml-rpc-server"}, OllamaApplication(system, home)...)
	for _, candidate := range candidates {
		if path, err := exec.LookPath(candidate); err == nil && !slices.Contains(o.programs, filepath.Dir(path)) {
			o.programs = append(o.programs, filepath.Dir(path))
		}
	}
	return o
}

// Limits returns a text that tells the installing user what the service can and cannot do with their Ollama. It is "" on Linux.
func (s Service) Limits(who InstallingUser) string {
	const whileLoggedIn = "The Ollama app runs only while you are logged in. " +
		"Without it, this node still forwards requests to the other nodes.\n"

	switch s.manager.(type) {
	case launchd:
		return whileLoggedIn +
			"macOS may deny the service access to models on an external disk. " +
			"It then cannot verify their files or be the head node of a split model.\n"
	case scm:
		return whileLoggedIn + cannotSeeOllama + howToLetRead(findOllama("windows", ollamaHome(who)))
	case perUser:
		return "Like the Ollama app, this node runs only while you are logged in.\n"
	}
	return ""
}

// cannotSeeOllama says what the Windows service lacks because it runs under another account than Ollama, and how to get it.
const cannotSeeOllama = "The service cannot see Ollama's processes: it cannot keep the KV cache, or notice a frozen runner.\n" +
	"To get all that, run `ollamamax install --user` in an administrator's PowerShell. The same node then starts at your login.\n"

// howToLetRead says how a user lets the Windows service read their Ollama's folders. The installer never changes the permissions of a
// user's files.
func howToLetRead(o ollama) string {
	text := "The service sends requests and models to your Ollama, but runs under its own account, " +
		"which cannot read your private folders.\n" +
		"It may therefore be unable to verify model files or take part in a split model. To give it read access, run:\n\n"
	for _, folder := range append([]string{o.models}, o.programs...) {
		escaped := strings.ReplaceAll(filepath.Clean(folder), "'", "''")
		text += fmt.Sprintf("  icacls '%s' /grant '%s:(OI)(CI)RX'\n", escaped, account)
	}
	return text + "\nIf you have changed the model location in Ollama's settings, use that folder instead.\n"
}
