package gateway

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file has what a node needs while other nodes run 0.10.0.

// mustBeSharedWithOldNode refuses a request for a private model that has come in on the open port of a node of 0.10.0. Such a node hides
// nothing from devices, and does not say whether one has sent the request.
func (g *Gateway) mustBeSharedWithOldNode(x *exchange, req *request, own cluster.Target) error {
	v := g.deps.View()
	entry := v.Node(cluster.NodeID(x.r.RemoteAddr))
	isOldAndOpen := entry != nil && !entry.KnowsDevices() && entry.OpenPort != cluster.PortClosed
	if !isOldAndOpen || x.r.Header.Get(guestHeader) != fromPort {
		return nil
	}

	_, isHeld := own.Model(req.Key())
	isOwn := func(r cluster.Replica) bool { return r.ID() == own.ID() }
	if !isHeld || slices.ContainsFunc(v.VisibleAt(entry.ID, req.Key()), isOwn) {
		return nil
	}
	return refuse(http.StatusForbidden, fmt.Sprintf("model '%s' is not shared with devices, and port 11434 of %s is open to the network: "+
		"ask the owner of %[2]s to upgrade OllamaMax, or the model's owner to run `%s` there", excerpt(req.Model), entry.Name, cluster.ShareCommand))
}
