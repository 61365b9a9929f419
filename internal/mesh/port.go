package mesh

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// OpenPort makes the Host listen on Config.Listen, unless it does so already. After an error it listens nowhere.
func (h *Host) OpenPort() error {
	h.opening.Lock()
	defer h.opening.Unlock()
	if h.IsPortOpen() {
		return nil
	}

	if err := h.listenAll(h.listenAddr); err != nil {
		network := h.p2p.Network().(*swarm.Swarm)
		network.ListenClose(network.ListenAddresses()...)
		return err
	}

	h.mu.Lock()
	h.listenedUntil = time.Time{}
	h.mu.Unlock()
	close(h.portOpened)
	return nil
}

// IsPortOpen reports whether OpenPort has succeeded.
func (h *Host) IsPortOpen() bool {
	select {
	case <-h.portOpened:
		return true
	default:
		return false
	}
}

// listenAll listens on Config.Listen. It skips the wildcard address of IPv6 if the machine has no IPv6.
func (h *Host) listenAll(listen func(addr string) error) error {
	var skipped []error
	for _, addr := range h.config.Listen {
		err := listen(addr)
		if err == nil {
			continue
		}
		lacksIPv6 := strings.HasPrefix(addr, "/ip6/::/") && !errors.Is(err, cluster.ErrPortInUse)
		if !lacksIPv6 {
			return err
		}
		skipped = append(skipped, err)
	}

	if len(skipped) == len(h.config.Listen) {
		return errors.Join(skipped...)
	}
	return nil
}

func (h *Host) listenAddr(addr string) error {
	m, err := ma.NewMultiaddr(addr)
	if err != nil {
		return err
	}

	// Network.Listen would not do: its error hides the cause.
	err = h.p2p.Network().(*swarm.Swarm).AddListenAddr(m)
	switch {
	case err == nil:
		return nil
	case socket.InUse(err):
		return fmt.Errorf("listen on %s: %w: stop the program that uses it (another ollamamax?), "+
			"or choose another port with p2p.listen or --p2p-listen, and restart this node", addr, cluster.ErrPortInUse)
	}
	return fmt.Errorf("listen on %s: %w", addr, err)
}
