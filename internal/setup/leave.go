package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/service"
)

// rejoinTimeout is how long uninstall waits for a stopped node to start and to find a leader.
const rejoinTimeout = 30 * time.Second

// removal is the part of uninstall that may still refuse: it takes the node out of its cluster.
// Windows' list of installed apps runs uninstall in a window without flags, so there it asks in place of --force.
type removal struct {
	*job
	service      service.Service
	knowsDataDir bool // the configuration file could be read
}

// leave returns the node as it has described itself before it left, or an error if uninstall must stop.
func (r *removal) leave(ctx context.Context) (self cluster.Node, err error) {
	s := r.service
	const explanation = "This node leaves its cluster, and OllamaMax is removed. Ollama keeps all of its models."
	if r.request.Screen == Window && !r.Agrees(ctx, explanation, "Uninstall OllamaMax?") {
		return self, errors.New("nothing was changed")
	}

	const repairing = "the node is repairing a model, and holds its files until Ollama has it again. " +
		"Keep both running and try again in a few minutes"
	if node.IsRestoringModels(s.Data) && !r.insists(ctx, repairing, "Give that model up, and uninstall now?") {
		return self, errors.New("nothing was changed: " + repairing + r.forceHint(", or add --force to give that model up"))
	}

	if !r.hasInstalledNode(ctx) {
		return self, nil
	}

	if s.IsPerUser() && !r.request.Force && !r.mayHoldPorts(ctx, s) {
		r.startNode(ctx)
	}
	self = r.describeService(ctx, s)
	err = r.waitUntilIdle(ctx, s)
	if err == nil {
		err = r.leaveCluster(ctx, s)
	}
	switch {
	case ctx.Err() != nil:
		return self, ctx.Err()
	case err == nil || r.commands.IsUsageError(err):
		return self, err
	case !r.insists(ctx, err.Error(), "Uninstall anyway?"):
		return self, fmt.Errorf("nothing was changed: %w%s", err, r.forceHint(". To uninstall anyway, add --force"))
	case errors.Is(err, errGuestKeys):
		return self, nil
	}

	r.Say("This node did not leave its cluster: %v.\nRun `ollamamax remove NODE` on another node, with this node's name.\n", err)
	return self, nil
}

// hasInstalledNode reports whether the installation has a node that may have a cluster to leave.
func (r *removal) hasInstalledNode(ctx context.Context) bool {
	// A cleaning tool or a virus scanner may have deleted the Run value, by which a per-user node counts as installed.
	s := r.service
	isInstalled := r.Services.Installed(s) || s.IsPerUser() && s.Mark() == service.Created

	// An install may have been interrupted before the node's first start, or an uninstall after its last stop.
	hasNeverRun := (r.knowsDataDir || s.IsPerUser()) && !hasMembershipFile(s.Data)
	if hasNeverRun || exists(removalRecord(s)) {
		return isInstalled && r.runningVersion(ctx, s) != ""
	}
	return isInstalled
}

// startNode starts a per-user node that is stopped, and gives it time to find its cluster. leaveCluster reports if it has not.
func (r *removal) startNode(ctx context.Context) {
	r.Say("Starting the node, because only a running node can leave its cluster...\n")
	if r.Parent.Start(r.service.Program) != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, rejoinTimeout)
	defer cancel()
	c, _, err := r.ServiceClient(ctx, r.service)
	if err != nil {
		return
	}

	for periodic.Sleep(ctx, startPollInterval) {
		var status api.Status
		if c.Get(ctx, "/api/v1/cluster/status", &status) != nil || status.Leader != "" || status.Removed() {
			return
		}
	}
}

// insists reports whether the user wants to go on in spite of an obstacle.
func (r *removal) insists(ctx context.Context, obstacle, question string) bool {
	return r.request.Force || r.request.Screen == Window && r.Agrees(ctx, plaintext.Capital(obstacle)+".", question)
}

// forceHint returns the hint, unless the user has no way to add a flag.
func (r *removal) forceHint(hint string) string {
	if r.request.Screen == Window {
		return ""
	}
	return hint
}

var errGuestKeys = errors.New("this is the only node, so its users would lose their API keys: `ollamamax user list` shows them")

// leaveCluster makes the service leave its cluster, if the cluster has other members.
func (j *job) leaveCluster(ctx context.Context, s service.Service) error {
	apiURL := datadir.LocalAPI(s.RunDir)
	if apiURL == "" {
		return fmt.Errorf("the service is not running: `%s` shows its log, and `%s` starts it", s.Log, s.Restart)
	}
	c, err := api.NewClientOn(j.Network, apiURL, datadir.LocalSecret(apiURL, s.RunDir), clientTimeout)
	if err != nil {
		return err
	}

	var status api.Status
	if err := c.Get(ctx, "/api/v1/cluster/status", &status); err != nil {
		return err
	}
	if status.Removed() {
		return j.releaseData(s)
	}
	if len(status.Nodes) > 1 {
		if err := j.commands.Leave(ctx, c); err != nil {
			return err
		}
		return j.releaseData(s)
	}

	// The only node has nothing to leave, but the cluster's API keys are deleted with it.
	var users api.Users
	if err := c.Get(ctx, "/api/v1/users", &users); err != nil {
		return err
	}
	if !j.request.Force && slices.ContainsFunc(users.Users, j.isGuestWithKey) {
		return errGuestKeys
	}
	return nil
}

// releaseData lets uninstall delete a node that `ollamamax serve` had made. It has left its cluster, so its data is of no use any more.
func (h Host) releaseData(s service.Service) error {
	if s.Mark() != service.Adopted {
		return nil
	}
	return h.Disk.SetMark(s, service.Created)
}

// isGuestWithKey reports whether a user has API keys, and is not the machine's owner.
func (h Host) isGuestWithKey(u api.User) bool {
	_, isOwner := installersRoles(h.Account)[u.Name]
	return u.Keys > 0 && !isOwner
}
