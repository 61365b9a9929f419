package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// placeFlags are the flags of `place`.
type placeFlags struct {
	replicas                    string
	nodes, also, remove, labels []string
	pin, preload, split, force  bool
}

func placeCommand() *cobra.Command {
	var f placeFlags
	var cmd *cobra.Command
	place := func(ctx context.Context, c *api.Client, args []string) (string, error) {
		p, err := f.placement(cmd)
		if err != nil {
			return "", err
		}
		return placeModels(ctx, cmd.OutOrStdout(), c, args, p)
	}
	cmd = actionCommand("place MODEL", "Set how many replicas a model has, and on which nodes", 1, "one MODEL", place)
	cmd.Args = placeArgs

	cmd.Flags().StringVar(&f.replicas, "replicas", "", "desired number of replicas: `N` or all")
	cmd.Flags().Var((*listFlag)(&f.nodes), "nodes",
		"place replicas only on the nodes `A,B`: on each of them, or on as many as --replicas says; \"\" allows all nodes")
	cmd.Flags().Var((*listFlag)(&f.also), "also",
		"add a replica on this `NODE`, and keep the existing ones; with this flag alone, you can name several models")
	cmd.Flags().Var((*listFlag)(&f.remove), "remove",
		"delete the replica on this `NODE` now, even if it is an original; lowers the desired replicas")
	cmd.Flags().StringArrayVar(&f.labels, "label", nil,
		"place replicas only on nodes with the label `K=V`; may be repeated; replaces earlier labels; \"\" removes them")
	cmd.Flags().BoolVar(&f.pin, "pin", false, "never remove replicas, even if there are more than --replicas")
	cmd.Flags().BoolVar(&f.split, "split", false,
		"split a model that is too large for one node across several; --nodes may name the head node; --split=false undoes it")
	cmd.Flags().BoolVar(&f.force, "force", false,
		"with --split: continue even if the model would generate below reading speed, or cannot run now")
	cmd.Flags().BoolVar(&f.preload, "preload", false,
		"keep the model loaded on every node that has a replica; --preload=false turns that off")
	return cmd
}

// placeArgs accepts several models only with --also, which removes nothing. A slip such as "--nodes a b" must stay a usage error.
func placeArgs(cmd *cobra.Command, args []string) error {
	given := cmd.Flags().Changed
	changesMore := slices.ContainsFunc([]string{"replicas", "nodes", "remove", "label", "pin", "preload", "split"}, given)
	if len(args) > 1 && given("also") && !changesMore {
		return nil
	}
	return exactArgs(1, "one MODEL")(cmd, args)
}

// placement returns the change that the flags ask for. Flags that were not given leave their part of the placement as it is.
func (f *placeFlags) placement(cmd *cobra.Command) (p api.Placement, err error) {
	given := cmd.Flags().Changed
	changes := slices.ContainsFunc([]string{"replicas", "nodes", "also", "label", "pin", "preload", "split"}, given)
	countIsNotOne := f.replicas != "" && f.replicas != "1"
	wantsSeveralReplicas := len(f.nodes) > 1 || len(f.also) > 0 || countIsNotOne
	switch {
	case given("remove") && (changes || len(f.remove) != 1):
		return p, usageError{errors.New("--remove takes one NODE, and cannot be combined with other changes")}
	case given("remove"):
		return api.Placement{Remove: f.remove[0]}, nil
	case !changes:
		return p, usageError{errors.New("nothing to change: " +
			"use --replicas, --nodes, --also, --remove, --label, --pin, --preload or --split")}
	case f.split && wantsSeveralReplicas:
		return p, usageError{errors.New("a split model has only one replica: use --split alone, or name its head node with --nodes. " +
			"Other nodes become its workers if they set engine.lend")}
	}

	p = api.Placement{Also: f.also, Force: f.force}
	if p.Replicas, err = parseReplicasFlag(cmd, f.replicas); err != nil {
		return p, err
	}
	if given("label") {
		if p.Labels, err = parseLabelsFlag(f.labels); err != nil {
			return p, err
		}
	}

	if given("nodes") {
		p.Nodes = &f.nodes
	}
	if given("pin") {
		p.Pin = &f.pin
	}
	if given("preload") {
		p.Preload = &f.preload
	}
	if given("split") {
		p.Split = &f.split
	}
	return p, nil
}

// placeModels makes the same change to each model, and describes the results. A model that fails does not stop the others.
func placeModels(ctx context.Context, out io.Writer, c *api.Client, models []string, p api.Placement) (string, error) {
	var results, failed []string
	var firstErr error
	for _, model := range models {
		result, err := placeModel(ctx, c, model, p)
		if err != nil {
			failed = append(failed, model)
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		results = append(results, result)
	}

	if firstErr == nil || len(models) == 1 {
		return strings.Join(results, "\n"), firstErr
	}

	// The caller prints only the error, so the successes are printed here.
	for _, result := range results {
		fmt.Fprintln(out, result)
	}
	return "", fmt.Errorf("cannot place %s: %w", strings.Join(failed, ", "), firstErr)
}

// placeModel sends a change of a model's placement, and describes the result.
func placeModel(ctx context.Context, c *api.Client, model string, p api.Placement) (string, error) {
	var placed api.Placed
	if err := c.Call(ctx, http.MethodPut, modelPath(model, "/placement"), p, &placed); err != nil {
		return "", err
	}

	isAlias := placed.Name != "" && placed.Name != cluster.CanonicalModel(model)
	if isAlias {
		model = placed.Name
	}

	var lines []string
	if p.Remove != "" {
		lines = append(lines, "removed the replica of "+model+" from "+p.Remove)
	}
	if placed.Desired != nil {
		lines = append(lines, placedText(model, placed))
	}
	return strings.Join(lines, "\n"), nil
}

// placedText describes a new placement, and the nodes that will not follow it.
func placedText(model string, placed api.Placed) string {
	text := model + " will be placed on " + placeText(placed.Desired) + "; see `ollamamax models`"
	for _, r := range placed.Replicas {
		// For a split model, Spread says how its nodes share it, or why they cannot.
		if placed.Desired.Split && r.Spread != "" {
			text = model + ": " + r.Spread
		}
	}

	if placed.Desired.Preload {
		text += "\nIt is preloaded on each of its nodes."
	}
	if placed.Warning != "" {
		text += "\nWarning: " + placed.Warning
	}
	for _, left := range placed.LeftOut {
		text += "\n" + left.Node + " gets no replica: " + left.Why
	}
	for _, kept := range placed.Kept {
		text += keptText(model, kept)
	}
	return text
}

// placeText names the nodes that should have a model, such as "studio, tower" or "2 nodes".
func placeText(desired *api.Desired) string {
	switch {
	case desired.Split:
		return strings.Join(desired.Nodes, ", ") + ", split across worker nodes"
	case desired.Replicas == cluster.EveryNode && len(desired.Nodes) == 0:
		return "all nodes"
	case len(desired.Nodes) == 0 && desired.Replicas == 1:
		return "1 node"
	case len(desired.Nodes) == 0:
		return desired.Replicas.String() + " nodes"
	case desired.Replicas.Of(len(desired.Nodes)) < len(desired.Nodes):
		return desired.Replicas.String() + " of " + strings.Join(desired.Nodes, ", ")
	}
	return strings.Join(desired.Nodes, ", ")
}

// parseLabelsFlag parses the values of --label. A single "" means no labels.
func parseLabelsFlag(values []string) (*map[string]string, error) {
	labels := map[string]string{}
	if len(values) == 1 && values[0] == "" {
		return &labels, nil
	}

	for _, text := range splitLabels(values) {
		key, value, ok := strings.Cut(text, "=")
		key = strings.TrimSpace(key)
		value = strings.TrimSpace(value)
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
