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

// rename gives a node another name. Placements and settings refer to its id, except for its weight.
func (c *Control) rename(r *http.Request) (int, any, error) {
	var request api.NewName
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	name := strings.TrimSpace(request.Name)
	if err := checkName(name); err != nil {
		return 0, nil, err
	}
	if _, err := c.nodeInPath(r); err != nil {
		return 0, nil, err
	}
	c.deps.WakeVoters(r.Context())
	if err := c.deps.CatchUp(r.Context()); err != nil {
		return 0, nil, err
	}
	n, err := c.nodeInPath(r) // as it is after the wait
	if err != nil {
		return 0, nil, err
	}
	if err := c.checkRename(n, name); err != nil {
		return 0, nil, err
	}
	cluster.Note(r.Context(), "rename "+n.Name+" to "+name)
	r = r.WithContext(context.WithoutCancel(r.Context())) // a client that leaves must not stop it halfway
	if err := c.renameWithWeight(r, n, name); err != nil {
		return 0, nil, err
	}
	return http.StatusOK, c.deps.View().Node(n.ID), nil
}

func checkName(name string) error {
	rule := fmt.Sprintf("use 1 to %d letters (a to z), digits, dots, dashes and underscores, with a letter or digit at both ends",
		cluster.MaxName)
	switch {
	case name == "":
		return badRequest("the new name is empty", rule)
	case auditValue(name) != name && len(name) <= cluster.MaxName:
		return badRequest("the new name looks like an API key or a join token", "choose another name")
	case len(name) > cluster.MaxName:
		return badRequest("the new name is too long", rule)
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

const weightPrefix = "schedule.weights."

// renameWithWeight renames a node and moves its weight. Both names have the weight in between, so that no request sees the node without it.
func (c *Control) renameWithWeight(r *http.Request, n *cluster.Node, name string) error {
	if strings.EqualFold(n.Name, name) { // weights ignore case
		return c.deps.Rename(r.Context(), n, name)
	}
	if err := c.deps.ClusterConfig.CheckRename(r.Context(), n.Name, name); err != nil {
		return err
	}
	weight := c.weightOf(n.Name)
	if weight.Unset {
		return c.deps.Rename(r.Context(), n, name)
	}
	undo := c.weightOf(name)
	copied := cluster.Configure{Setting: cluster.Setting{Name: undo.Name, Value: weight.Value}}
	if err := c.configureInTurn(r, copied); err != nil {
		return err
	}
	err := c.deps.Rename(r.Context(), n, name)
	if errors.Is(err, cluster.ErrUncertain) {
		return err
	}
	unused := undo
	if err == nil {
		unused = cluster.Configure{Setting: cluster.Setting{Name: weight.Name}, Unset: true}
	}
	if err := c.configureInTurn(r, unused); err != nil { // `config get` warns of a weight that names no node
		c.deps.Log.Warn("cannot remove an unused weight after a rename", "setting", unused.Name, "err", err)
	}
	return err
}

// weightOf returns the change that would restore the cluster's present weight for a name.
func (c *Control) weightOf(name string) cluster.Configure {
	for _, s := range c.deps.State().Settings {
		if strings.EqualFold(s.Name, weightPrefix+name) {
			return cluster.Configure{Setting: s}
		}
	}
	return cluster.Configure{Setting: cluster.Setting{Name: weightPrefix + name}, Unset: true}
}
