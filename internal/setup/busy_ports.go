package setup

import (
	"context"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/service"
)

// mayHoldPorts reports whether the installed node may be what listens on its ports. That of a per-user installation may have been ended,
// or may have outlived its parent.
func (h Host) mayHoldPorts(ctx context.Context, s service.Service) bool {
	return h.Services.IsActive(s) || s.IsPerUser() && h.runningVersion(ctx, s) != ""
}

// checkStartPortsFree returns an error if another program has a port that the node needs to start. A new node is alone, and does not
// need the one for other nodes yet.
func (h Host) checkStartPortsFree(s service.Service, cfg config.Config) error {
	if !cfg.ExpectsPeers() && !hasMembershipFile(s.Data) {
		cfg.P2P.Listen = nil
	}
	return cfg.PortsFreeOn(h.Network)
}

// checkNewPortFree returns an error if the installed service could not listen with its new settings. Without this check, an upgrade could
// replace a running service by one that cannot start. The service holds its own ports, so only a changed API port can be tested.
func (h Host) checkNewPortFree(s service.Service, cfg config.Config) error {
	current, err := config.Load(s.Config)
	if err != nil || APIPort(current) == APIPort(cfg) {
		return nil
	}
	cfg.P2P.Listen = nil
	return cfg.PortsFreeOn(h.Network)
}

// checkNoOtherNode returns an error if the port of a per-user installation belongs to a node that is not this user's.
func (h Host) checkNoOtherNode(ctx context.Context, s service.Service, cfg config.Config) error {
	address := hostaddr.Local(cfg.API.Listen)
	if !s.IsPerUser() || !h.responds(ctx, "http://"+address) {
		return nil
	}
	// A running node of this user has left its address, and a killed one may have too.
	if datadir.LocalAPI(s.RunDir) != "" && h.mayHoldPorts(ctx, s) {
		return nil
	}
	return fmt.Errorf("nothing was changed: another OllamaMax is running on this PC, probably that of another user who is logged in. "+
		"Your programs can use it at http://%s. To run your own instead, have that user sign and repeat this", address)
}
