package netx

// These are Ollama's ports, and their addresses on this machine.
const (
	// OllamaPort is where clients expect Ollama, and where it listens by default.
	OllamaPort  = "11434"
	UsualOllama = "127.0.0.1:" + OllamaPort

	// MovedOllamaPort is where Ollama listens while the node has its port.
	MovedOllamaPort = "11433"
	MovedOllama     = "127.0.0.1:" + MovedOllamaPort
)
