package cluster

import "strings"

// The functions here write commands for the shell of a system: PowerShell on "windows", and sh on all others.

// AsAdministrator says how to type a command with all rights. The result follows "type" or "with" in a sentence.
func AsAdministrator(system, command string) string {
	if system == "windows" {
		return "`" + command + "` in an administrator's PowerShell"
	}
	return "`sudo " + command + "`"
}

// OllamaAt returns a line that runs `ollama` with these arguments against the API at a URL.
func OllamaAt(system, url, arguments string) string {
	host := strings.TrimPrefix(url, "http://")
	if system == "windows" {
		return "$env:OLLAMA_HOST = '" + host + "'; ollama " + arguments
	}
	return "OLLAMA_HOST=" + host + " ollama " + arguments
}

// RestartService returns the command that restarts the service of OllamaMax. On Windows it needs an administrator's PowerShell. Any other
// system than Windows and macOS gets the command of Linux.
func RestartService(system string) string {
	switch system {
	case "darwin":
		return "sudo launchctl kickstart -k system/ollamamax"
	case "windows":
		return "Restart-Service ollamamax"
	}
	return "sudo systemctl restart ollamamax"
}
