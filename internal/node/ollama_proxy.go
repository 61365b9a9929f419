package node

import "github.com/ollamamax/ollamamax/internal/portproxy"

// serveBehindProxy takes the requests of Ollama's port from the proxy that holds it, until the node stops.
func (n *Node) serveBehindProxy() error {
	listener, err := portproxy.Listen(n.cfg.API.OllamaSocket)
	if err != nil {
		n.log.Warn("requests to Ollama's port bypass this node, because it cannot open its socket", "err", err)
		return nil
	}

	portproxy.Accept(n.ollamaServer, n.ollamaHandler(true), n.ollamaHandler(false))
	n.log.Info("serving Ollama's port, without API keys", "listen", n.cfg.API.OllamaListen)
	return serve(n.ollamaServer, listener)
}
