package config

import (
	"net"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// TakePortAddress returns the HOST:PORT that a value of api.take_port stands for, or "" if it turns the takeover off.
func TakePortAddress(text string) string {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "on", "yes":
		return netx.UsualOllama
	case "", "false", "off", "no":
		return ""
	}
	return ListenAddress(text, netx.OllamaPort)
}

// IsTakePortAddress reports whether a result of TakePortAddress is an address on which a node can replace Ollama.
func IsTakePortAddress(address string) bool {
	host, port, _ := net.SplitHostPort(address)
	isIP := host == "" || host == "localhost" || net.ParseIP(host) != nil
	return isIP && port == netx.OllamaPort
}

func (c Config) validateTakePort(f *findings) {
	if c.API.TakePort == "" {
		return
	}
	f.addIf(!IsTakePortAddress(c.API.TakePort),
		"api.take_port is %q: use true, false, or an IP address such as 0.0.0.0; the port is always 11434", c.API.TakePort)

	_, apiPort, _ := net.SplitHostPort(c.API.Listen)
	f.addIf(apiPort == netx.OllamaPort || apiPort == netx.MovedOllamaPort,
		"api.take_port needs port %s, which api.listen has: move the API with --listen 127.0.0.1:11435", apiPort)
	f.addIf(!c.usesLocalOllama(),
		"api.take_port needs this machine's Ollama, but this node has another engine: add --engine ollama --engine-url http://%s",
		netx.MovedOllama)
}

// usesLocalOllama reports whether the main engine is the user's own Ollama on this machine, before or after its move.
func (c Config) usesLocalOllama() bool {
	url := strings.Replace(strings.TrimSuffix(c.Engine.URL, "/"), "localhost", "127.0.0.1", 1)
	isLocal := slices.Contains([]string{"", "http://" + netx.UsualOllama, "http://" + netx.MovedOllama}, url)
	return isLocal && c.Engine.Command == "" && c.Engine.Can().Stores
}

// ApplyTakePort sets what follows from api.take_port. The engine's URL gets an IP address, because localhost would lead to the node itself.
func (c *Config) ApplyTakePort() {
	if c.API.TakePort == "" || !c.usesLocalOllama() {
		return
	}
	c.API.OllamaListen = c.API.TakePort
	c.Engine.URL = "http://" + netx.MovedOllama
	c.Sources["engine.url"] = "--take-port"
}
