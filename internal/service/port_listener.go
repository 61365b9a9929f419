package service

import (
	"errors"
	"net"
	"os"

	"github.com/ollamamax/ollamamax/internal/netx"
)

var errTakeoverRemoved = errors.New("the takeover was removed from ollama.service, so Ollama gets port 11434 back")

// ProxyListener returns the port that systemd has passed to the proxy, and tells systemd that the proxy is ready. See sd_listen_fds(3).
func ProxyListener() (net.Listener, error) {
	if os.Getenv("LISTEN_FDS") != "1" {
		return nil, errors.New("only systemd can start the proxy: run `sudo ollamamax install --take-port`")
	}

	inherited := os.NewFile(3, proxySocket)
	defer inherited.Close()
	l, err := net.FileListener(inherited)
	if err != nil {
		return nil, err
	}
	return takenListener{l}, notify("READY=1")
}

// takenListener fails once Ollama needs its port again. Whoever removes our drop-in, as `systemctl revert` does, may not know of the proxy.
type takenListener struct{ net.Listener }

func (l takenListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && needsPortBack() {
		return nil, errors.Join(errTakeoverRemoved, conn.Close())
	}
	return conn, err
}

// needsPortBack reports whether the drop-in is gone, and the Ollama that it has moved has ended.
func needsPortBack() bool {
	if _, err := os.Stat(portDropIn); !errors.Is(err, os.ErrNotExist) {
		return false
	}
	if _, err := os.Stat(movedEnvironment); err != nil {
		return false
	}

	conn, err := net.Dial("tcp", netx.MovedOllama)
	if err == nil {
		_ = conn.Close()
	}
	return err != nil
}
