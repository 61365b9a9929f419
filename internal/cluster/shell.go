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
