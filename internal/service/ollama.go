package service

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// ollama is the Ollama application of the person who installs the service on Windows or macOS. The service sends it prompts and models over HTTP,
// as any program does. For a model that is spread over machines, it also starts the programs itself.
type ollama struct {
	programs []string // the folders of Ollama and llama.cpp, which may be on this person's PATH only
	models   string
}

// OllamaApplication returns the paths at which the Ollama application of a person on Windows or macOS has its program.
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

// findOllama looks for a person's Ollama as that person's terminal does, and where the application usually is.
func findOllama(system, home string) ollama {
	candidates := append([]string{"ollama", "llama-server", "ggml-rpc-server"}, OllamaApplication(system, home)...)
	o := ollama{models: cmp.Or(strings.Trim(os.Getenv("OLLAMA_MODELS"), `"' `), filepath.Join(home, ".ollama", "models"))}
	for _, candidate := range candidates {
		if path, err := exec.LookPath(candidate); err == nil && !slices.Contains(o.programs, filepath.Dir(path)) {
			o.programs = append(o.programs, filepath.Dir(path))
		}
	}
	return o
}

// Limits returns a text that tells the installer what the service can and cannot do with his Ollama. It is "" on Linux.
func (s Service) Limits(who Person) string {
	const whileLoggedIn = "The Ollama application runs only while you are logged in. Without it, this machine still passes prompts to the others.\n"
	switch s.manager.(type) {
	case launchd:
		return whileLoggedIn + "macOS may keep a service from models on an external disk. Then the service cannot check their files, or lead a split model.\n"
	case scm:
		return whileLoggedIn + howToLetRead(findOllama("windows", who.Home))
	}
	return ""
}

// howToLetRead says how a person gives the service of Windows the right to read his Ollama. Install never changes the rights of a person's files.
func howToLetRead(o ollama) string {
	text := "The service sends prompts and models to your Ollama, but has its own account, which cannot read your private folders.\n" +
		"So it may be unable to check the files of models, lend memory, or lead a split model. To allow that, type:\n\n"
	for _, folder := range append([]string{o.models}, o.programs...) {
		text += fmt.Sprintf("  icacls '%s' /grant '%s:(OI)(CI)RX'\n", strings.ReplaceAll(filepath.Clean(folder), "'", "''"), account)
	}
	return text + "\nIf Ollama's settings name another folder for models, use that one.\n"
}
