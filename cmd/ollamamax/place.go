package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func placeCommand() *cobra.Command {
	var replicas string
	var nodes, also, remove, labels []string
	var pin, preload, split, force bool
	var cmd *cobra.Command
	cmd = actionCommand("place MODEL", "Set how many replicas a model has, and on which nodes", 1, "one MODEL", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		changes := slices.ContainsFunc([]string{"replicas", "nodes", "also", "label", "pin", "preload", "split"}, cmd.Flags().Changed)
		switch {
		case cmd.Flags().Changed("remove") && (changes || len(remove) != 1):
			return "", usageError{errors.New("--remove takes one NODE, and cannot be combined with other changes")}
		case len(remove) == 1:
			return removeReplica(ctx, c, args[0], remove[0])
		case !changes:
			return "", usageError{errors.New("nothing to change: use --replicas, --nodes, --also, --remove, --label, --pin, --preload or --split")}
		}
		if split && (len(nodes) > 1 || len(also) > 0 || replicas != "" && replicas != "1") {
			return "", usageError{errors.New("a split model has only one replica: use --split alone, or name its head node with --nodes. " +
				"Other nodes become its workers if they set engine.lend")}
		}
		p := api.Placement{Also: also, Force: force}
		var err error
		if p.Replicas, err = replicasFlag(cmd, replicas); err != nil {
			return "", err
		}
		if cmd.Flags().Changed("label") {
			if p.Labels, err = labelsFlag(labels); err != nil {
				return "", err
			}
		}
		if cmd.Flags().Changed("nodes") {
			p.Nodes = &nodes
		}
		if cmd.Flags().Changed("pin") {
			p.Pin = &pin
		}
		if cmd.Flags().Changed("preload") {
			p.Preload = &preload
		}
		if cmd.Flags().Changed("split") {
			p.Split = &split
		}
		var placed api.Placed
		if err := c.Call(ctx, http.MethodPut, modelPath(args[0], "/placement"), p, &placed); err != nil || placed.Wanted == nil {
			return "", err
		}
		return placedText(args[0], placed), nil
	})
	cmd.Flags().StringVar(&replicas, "replicas", "", "desired number of replicas: `N` or all")
	cmd.Flags().Var((*listFlag)(&nodes), "nodes", "place replicas only on the nodes `A,B`: on each of them, or on as many as --replicas says; \"\" allows all nodes")
	cmd.Flags().Var((*listFlag)(&also), "also", "add a replica on this `NODE`, and keep the existing ones")
	cmd.Flags().Var((*listFlag)(&remove), "remove", "delete the replica on this `NODE` now, even if a user added it; lowers the desired replicas")
	cmd.Flags().StringArrayVar(&labels, "label", nil, "place replicas only on nodes with the label `K=V`; may be repeated; replaces earlier labels; \"\" removes them")
	cmd.Flags().BoolVar(&pin, "pin", false, "never remove replicas, even if there are more than --replicas")
	cmd.Flags().BoolVar(&split, "split", false, "split a model that is too large for one node across several; --nodes may name the head node; --split=false undoes it")
	cmd.Flags().BoolVar(&force, "force", false, "with --split: continue even if the model would generate below reading speed, or cannot run now")
	cmd.Flags().BoolVar(&preload, "preload", false, "keep the model loaded on every node that has a replica")
	return cmd
}

// removeReplica deletes the replica on one node.
func removeReplica(ctx context.Context, c *api.Client, model, node string) (string, error) {
	var placed api.Placed
	if err := c.Call(ctx, http.MethodPut, modelPath(model, "/placement"), api.Placement{Remove: node}, &placed); err != nil {
		return "", err
	}
	text := "removed the replica of " + model + " from " + node
	if placed.Wanted != nil {
		text += "\n" + placedText(model, placed)
	}
	return text, nil
}

// placedText describes a new placement, and the nodes that will not follow it.
func placedText(model string, placed api.Placed) string {
	text := model + " will be placed on " + placeText(placed.Wanted) + "; see `ollamamax models`"
	for _, r := range placed.Replicas {
		if placed.Wanted.Split && r.Spread != "" {
			text = model + ": " + r.Spread
		}
	}
	for _, left := range placed.LeftOut {
		text += "\n" + left.Node + " gets no replica: " + left.Why
	}
	for _, kept := range placed.Kept {
		text += keptText(model, kept)
	}
	return text
}

// placeText names the machines that should have a model, such as "studio, tower" or "2 nodes".
func placeText(w *api.Wanted) string {
	switch {
	case w.Split:
		return strings.Join(w.Nodes, ", ") + ", split across worker nodes"
	case w.Replicas == cluster.EveryNode && len(w.Nodes) == 0:
		return "all nodes"
	case len(w.Nodes) == 0 && w.Replicas == 1:
		return "1 node"
	case len(w.Nodes) == 0:
		return w.Replicas.String() + " nodes"
	case w.Replicas.Of(len(w.Nodes)) < len(w.Nodes):
		return w.Replicas.String() + " of " + strings.Join(w.Nodes, ", ")
	}
	return strings.Join(w.Nodes, ", ")
}

// labelsFlag parses the values of --label. A single "" means no labels.
func labelsFlag(values []string) (*map[string]string, error) {
	labels := map[string]string{}
	if len(values) == 1 && values[0] == "" {
		return &labels, nil
	}
	for _, text := range splitLabels(values) {
		key, value, ok := strings.Cut(text, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if !ok || key == "" {
			return nil, usageError{fmt.Errorf("--label is %q: write it like gpu=yes", text)}
		}
		labels[key] = value
	}
	return &labels, nil
}

// splitLabels splits values such as gpu=yes,zone=cellar. If a part has no "=", the commas belong to the label's value.
func splitLabels(values []string) (labels []string) {
	for _, text := range values {
		parts := strings.Split(text, ",")
		if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(part, "=") }) {
			parts = []string{text}
		}
		labels = append(labels, parts...)
	}
	return labels
}
