package config

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// ListenError adds advice for the operator to the error of listening on addr.
func ListenError(addr string, err error) error {
	if socket.InUse(err) {
		return fmt.Errorf("listen on %s: the port is in use: stop the program that uses it (another ollamamax?), or choose another port with --listen", addr)
	}
	return fmt.Errorf("listen on %s: %w: choose another address with --listen", addr, err)
}

// ExpectsPeers reports whether the configuration asks for the port for other nodes. If it does not, a node that is alone keeps it closed.
func (c Config) ExpectsPeers() bool {
	namesPort := c.Sources["p2p.listen"] != "" || !slices.Equal(c.P2P.Listen, Default().P2P.Listen)
	joins := c.Cluster.Join != "" || c.Cluster.Secret != ""

	// The first join token must have the public address already, and finding it takes an open port and some time.
	findsPublicAddr := c.P2P.PortMapping || len(c.P2P.STUNServers) > 0
	return namesPort || joins || findsPublicAddr
}

// CheckPortsFree returns an error if another program listens on one of the configuration's TCP ports.
func (c Config) CheckPortsFree() error { return c.PortsFreeOn(netx.System{}) }

// PortsFreeOn is CheckPortsFree on a given network.
func (c Config) PortsFreeOn(n netx.Network) error {
	if err := tryAddress(n, c.API.Listen); err != nil {
		return ListenError(c.API.Listen, err)
	}

	for _, addr := range c.P2P.Listen {
		host, port, isTCP := splitTCPMultiaddr(addr)
		if !isTCP {
			continue
		}

		hostPort := net.JoinHostPort(host, port)
		err := tryAddress(n, hostPort)
		if socket.InUse(err) {
			err = fmt.Errorf("%s: address already in use", hostPort)
		}
		if err != nil {
			return fmt.Errorf("listen for other nodes: %w: stop the program that uses this port (another ollamamax?), "+
				"or choose another port with p2p.listen", err)
		}
	}
	return nil
}

// listenBriefly listens on a TCP address, and closes the listener at once.
func listenBriefly(n netx.Network, address string) error {
	l, err := n.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}

// splitTCPMultiaddr returns the host and port of an address such as /ip4/HOST/tcp/PORT.
func splitTCPMultiaddr(addr string) (host, port string, ok bool) {
	parts := strings.Split(addr, "/")
	if len(parts) != 5 || parts[3] != "tcp" {
		return "", "", false
	}
	return parts[2], parts[4], true
}
