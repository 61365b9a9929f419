package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The functions of this file describe the replicas that a command has left in place. Each line that they return begins with a line break.

const cannotDelete = "its engine cannot delete models"

// keptText describes a replica that stays although the model's placement excludes it.
func keptText(model string, k api.Kept) string {
	text := fmt.Sprintf("\nThe replica on %s stays: %s.", k.Node, k.Why)
	if k.Removable {
		text += fmt.Sprintf(" To remove it, run `ollamamax place %s --remove %s`.", cluster.Quote(runtime.GOOS, model), k.Node)
	}
	return text
}

// keptByPull describes the replicas that stay although the placement of a pull excludes them. After an error it describes none,
// because the pull itself has succeeded.
func keptByPull(ctx context.Context, c *api.Client, model string) (text string) {
	var placed api.Placed
	if c.Get(ctx, modelPath(model, ""), &placed) != nil {
		return ""
	}
	for _, k := range placed.Kept {
		text += keptText(model, k)
	}
	return text
}

// keptByDelete describes where a model remains after `rm`. before lists the engines that had the model. userOwned names the nodes
// that have kept it as an original.
func keptByDelete(model string, before []holder, userOwned []string) (text string) {
	for _, node := range userOwned {
		const line = "\nThe model stays on %s: it is an original. To delete it, run `ollamamax rm %s --everywhere`."
		text += fmt.Sprintf(line, node, cluster.Quote(runtime.GOOS, model))
	}

	for _, h := range before {
		if !h.IsMain() {
			text += fmt.Sprintf("\nThe model is still available on %s: the cluster never changes the models of an added engine.", h.Name())
			continue
		}
		if slices.Contains(userOwned, h.Node.Name) {
			continue
		}

		switch {
		case !h.canDelete():
			text += keptText(model, api.Kept{Node: h.Node.Name, Why: cannotDelete})
		case h.Node.Condition == cluster.Dead:
			const line = "\nThe replica on %s has not been deleted yet, because that node is %s."
			text += fmt.Sprintf(line, h.Name(), h.Node.Unreachable(time.Now()))
		}
	}
	return text
}

// holder is an engine that has a model.
type holder struct {
	cluster.Target
	replica cluster.Model
}

// canDelete reports whether the replica can be deleted, by its engine or as a file in a llama-server's folder.
func (h holder) canDelete() bool { return h.Engine.Can().Stores || h.replica.Weights != "" }

// holders returns the engines that have a model. After an error it returns none, because they are only needed for a message.
func holders(ctx context.Context, c *api.Client, model string) (all []holder) {
	var l api.Nodes
	if c.Get(ctx, "/api/v1/nodes", &l) != nil {
		return nil
	}

	for _, n := range l.Nodes {
		for t := range n.Targets() {
			// An engine on standby is the same server as another engine, which is listed instead.
			if replica, has := t.Model(cluster.CanonicalModel(model)); has && !t.Standby {
				all = append(all, holder{t, replica})
			}
		}
	}
	return all
}

// otherManualNodes names the nodes that refuse this command because of models.manual. Like holders, it returns none after an error.
func otherManualNodes(ctx context.Context, c *api.Client) (names []string) {
	var status api.Status
	if c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
		return nil
	}

	for _, n := range status.Nodes {
		if !n.TakesChangesFrom(status.Self) {
			names = append(names, n.Name)
		}
	}
	return names
}
