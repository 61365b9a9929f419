package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// rename gives a node another name. Placements and settings refer to the node by its id. Only its routing weight is stored under its
// name, and has to move.
func (c *Control) rename(r *http.Request) (int, any, error) {
	var request api.NewName
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	name := strings.TrimSpace(request.Name)
	if err := checkNodeName(name); err != nil {
		return 0, nil, err
	}
	if _, err := c.nodeInPath(r); err != nil {
		return 0, nil, err
	}

	// Getting the latest state may take a while, so the node is looked up again afterwards.
	c.deps.WakeVoters(r.Context())
	if err := c.deps.CatchUp(r.Context()); err != nil {
		return 0, nil, err
	}
	n, err := c.nodeInPath(r)
	if err != nil {
		return 0, nil, err
	}
	if err := c.checkRename(n, name); err != nil {
		return 0, nil, err
	}
	cluster.Note(r.Context(), "rename "+n.Name+" to "+name)

	// A client that disconnects must not stop the rename halfway.
	r = r.WithContext(context.WithoutCancel(r.Context()))
	if err := c.renameWithWeight(r, n, name); err != nil {
		return 0, nil, err
	}
	return http.StatusOK, c.deps.View().Node(n.ID), nil
}

func checkNodeName(name string) error {
	rule := fmt.Sprintf("use 1 to %d letters (a to z), digits, dots, dashes and underscores, with a letter or digit at both ends",
		cluster.MaxName)
	// The audit log hides a short value only if it contains a secret.
	hasSecret := auditValue(name) != name

	switch {
	case name == "":
		return badRequest("the new name is empty", rule)
	case len(name) > cluster.MaxName:
		return badRequest("the new name is too long", rule)
	case hasSecret:
		return badRequest("the new name looks like an API key or a join token", "choose another name")
	case name != cluster.CleanName(name):
		return badRequest(fmt.Sprintf("%q is not a valid name for a node", name), rule)
	}
	return nil
}

// checkRename returns an error if the name is taken, or if the node cannot store it now.
func (c *Control) checkRename(n *cluster.Node, name string) error {
	if err := c.deps.State().CheckNewName(n.ID, name); err != nil {
		hint := "choose another name, or rename that node first"
		if other := c.deps.View().Find(name); other != nil && other.Condition == cluster.Dead {
			hint = "it is offline. If it is permanently gone, remove it first: `ollamamax remove " + other.Name + "`"
		}
		return withHint{err, hint}
	}

	if n.Condition == cluster.Dead {
		return &api.Error{
			Code: api.CodeConflict, Message: n.Name + " is " + n.Unreachable(time.Now()),
			Hint: "a node stores its own name, so rename it when it is online",
		}
	}
	return nil
}

// weightPrefix, followed by a node's name, is the setting for that node's routing weight.
const weightPrefix = "schedule.weights."

// renameWithWeight renames a node and moves its weight. Both names have the weight in between, so that no request sees the node without it.
func (c *Control) renameWithWeight(r *http.Request, n *cluster.Node, name string) error {
	// Settings for weights ignore case, so a change of case moves nothing.
	if strings.EqualFold(n.Name, name) {
		return c.deps.Rename(r.Context(), n, name)
	}
	if err := c.deps.ClusterConfig.CheckRename(r.Context(), n.Name, name); err != nil {
		return err
	}
	weight := c.weightOf(n.Name)
	if weight.Unset {
		return c.deps.Rename(r.Context(), n, name)
	}

	previous := c.weightOf(name)
	copied := cluster.Configure{Name: previous.Name, Value: weight.Value}
	if err := c.configureWithRetry(r, copied); err != nil {
		return err
	}

	// If it is uncertain which name the node has now, both keep the weight.
	renameErr := c.deps.Rename(r.Context(), n, name)
	if errors.Is(renameErr, cluster.ErrUncertain) {
		return renameErr
	}

	// After a success the old name loses its weight, and after a failure the new name gets back what it had. An error here is only
	// logged, because `config get` warns of a weight that names no node.
	cleanup := previous
	if renameErr == nil {
		cleanup = cluster.Configure{Name: weight.Name, Unset: true}
	}
	if err := c.configureWithRetry(r, cleanup); err != nil {
		c.deps.Log.Warn("cannot remove an unused weight after a rename", "setting", cleanup.Name, "err", err)
	}
	return renameErr
}

// weightOf returns the current weight for a name, in the form of a change that would restore it. Unset is true if there is no weight.
func (c *Control) weightOf(name string) cluster.Configure {
	for _, s := range c.deps.State().Settings {
		if strings.EqualFold(s.Name, weightPrefix+name) {
			return cluster.Configure{Setting: s}
		}
	}
	return cluster.Configure{Name: weightPrefix + name, Unset: true}
}
