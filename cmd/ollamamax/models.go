package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// modelCommands returns the commands about models and their replicas.
func modelCommands() []*cobra.Command {
	return []*cobra.Command{
		modelsCommand(),
		pullCommand(),
		updateCommand(),
		placeCommand(),
		rmCommand(),
		psCommand(),
		loadCommand(),
		stopCommand(),
		transfersCommand(),
	}
}

func modelPath(name, tail string) string { return "/api/v1/models/" + url.PathEscape(name) + tail }

func modelsCommand() *cobra.Command {
	var all bool
	var cmd *cobra.Command
	cmd = listCommand("models", "List the models and their replicas", "/api/v1/models", func(w *tabwriter.Writer, l api.Models) {
		printModels(w, l, all || !isTerminal(cmd.OutOrStdout()))
	})
	cmd.Flags().BoolVar(&all, "all", false, "name the node of every replica, also if a model has many")
	cmd.Long = cmd.Short +
		".\nDESIRED is the placement that the cluster maintains. In REPLICAS, a * marks the nodes on which the model is loaded." +
		"\nUNIQUE SIZE is the disk space that deleting the model frees on each node. LAST USED is unknown until a node has seen a use."
	return cmd
}

func deleteModel(ctx context.Context, c *api.Client, args []string) (string, error) {
	before := holders(ctx, c, args[0]) // afterwards no list has the replicas that wait for their deletion
	response, err := c.Do(ctx, http.MethodDelete, modelPath(args[0], ""), nil)
	if err != nil {
		return "", err
	}
	var deleted api.Deleted
	_ = json.Unmarshal(response, &deleted) // the body is empty if no replica was kept
	return "removed " + args[0] + keptByDelete(args[0], before, deleted.Kept), nil
}

func printModels(w *tabwriter.Writer, l api.Models, all bool) {
	fmt.Fprintln(w, "MODEL\tSIZE\tDIGEST\tDESIRED\tLAST USED\tUNIQUE SIZE\tREPLICAS") // scripts read the nodes from the end of a line
	for _, m := range l.Models {
		size, digest := sizeAndDigest(m)
		desired, replicas := desiredSummary(m.Desired), replicasSummary(m)
		if all {
			desired, replicas = desiredText(m.Desired), replicasText(m)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			m.Name, size, digest, desired, lastUsedText(m.LastUsed), uniqueSizeText(m.Replicas), replicas)
	}
}

func sizeAndDigest(m api.Model) (size, digest string) {
	size, digest = "-", "-"
	if m.Desired != nil {
		digest = shortDigest(m.Desired.Digest)
	}
	if len(m.Replicas) > 0 {
		size, digest = cluster.FormatSize(m.Replicas[0].Size), shortDigest(m.Replicas[0].Of())
	} else if others := m.InOtherEngines; len(others) > 0 && others[0].Digest != "" {
		size, digest = cluster.FormatSize(others[0].Size), shortDigest(others[0].Digest)
	}
	if m.Conflict {
		digest = "conflict"
	}
	return size, digest
}

// replicasText lists the engines that have a model, such as "studio* mini(offline)". A star marks a loaded replica.
func replicasText(m api.Model) string {
	var on []string
	for _, r := range slices.Concat(m.Replicas, m.InOtherEngines) {
		at := engineText(r.Node, r.Engine)
		if m.Conflict && r.Of() != "" {
			at += "=" + shortDigest(r.Of())
		}
		if r.Loaded {
			at += "*"
		}
		if r.Runner == cluster.MLX {
			at += "(mlx)"
		}
		if r.Asleep {
			at += "(asleep)"
		} else if r.Condition == cluster.Dead || r.Down {
			at += "(offline)"
		} else if r.Damaged {
			at += "(corrupted)"
		}
		if r.Spread != "" {
			at += " (" + r.Spread + ")"
		}
		on = append(on, at)
	}
	return cmp.Or(strings.Join(on, " "), "none")
}

// engineText returns "pc" for the main engine of the node pc, and "pc/vllm" for another of its engines.
func engineText(node, engine string) string {
	if engine == "" {
		return node
	}
	return node + "/" + engine
}

// desiredText describes where a model should be, such as "2 on alpha,beta disk=ssd pinned".
func desiredText(w *api.Desired) string {
	if w == nil {
		return "-"
	}
	if w.Split {
		return "split, head node " + strings.Join(w.Nodes, ",")
	}
	text := w.Replicas.String()
	if len(w.Nodes) > 0 {
		text += " on " + strings.Join(w.Nodes, ",")
	}
	// Also is not shown if every node in Nodes has a replica anyway.
	if len(w.Also) > 0 && (len(w.Nodes) == 0 || w.Replicas.Of(len(w.Nodes)) < len(w.Nodes)) {
		text += " always on " + strings.Join(w.Also, ",")
	}
	for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
		text += " " + key + "=" + w.Labels[key]
	}
	if w.Pin {
		text += " pinned"
	}
	if w.Preload {
		text += " preloaded"
	}
	return text
}

func pullCommand() *cobra.Command {
	var replicas string
	var nodes []string
	var insecure, cancel bool
	var cmd *cobra.Command
	cmd = actionCommand("pull MODEL", "Pull a model once and replicate it to other nodes", 1, "one MODEL",
		func(ctx context.Context, c *api.Client, args []string) (string, error) {
			if cancel {
				if err := checkCanCancel(ctx, c); err != nil {
					return "", err
				}
				_, err := c.Do(ctx, http.MethodDelete, modelPath(args[0], "/download"), nil)
				return "cancelled the pull of " + args[0], err
			}
			request := api.Download{Nodes: nodes, Stream: true, Insecure: insecure}
			var err error
			if request.Replicas, err = replicasFlag(cmd, replicas); err != nil {
				return "", err
			}
			bar := newProgress(cmd.ErrOrStderr())
			err = c.Stream(ctx, http.MethodPost, modelPath(args[0], "/download"), request, bar.record)
			bar.end()
			switch {
			case ctx.Err() != nil:
				err = fmt.Errorf("pull %s: interrupted; the next pull continues it. If `ollamamax transfers` still lists it, add --cancel to stop it", args[0])
			case err == nil && !bar.success:
				err = fmt.Errorf("pull %s: the connection closed before the pull finished. The download may continue: see `ollamamax transfers`, or pull the model again", args[0])
			case err == nil && (len(nodes) > 0 || replicas != ""):
				return "pulled " + args[0] + keptByPull(ctx, c, args[0]), nil
			}
			return "pulled " + args[0], err
		})
	cmd.Flags().StringVar(&replicas, "replicas", "", "desired number of replicas: `N` or all")
	cmd.Flags().Var((*listFlag)(&nodes), "nodes",
		"place replicas only on the nodes `A,B`: on each of them, or on as many as --replicas says")
	cmd.Flags().BoolVar(&insecure, "insecure", false, "allow a registry without TLS")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "stop a running pull or update of the model, and keep the old version")
	cmd.MarkFlagsMutuallyExclusive("cancel", "replicas")
	cmd.MarkFlagsMutuallyExclusive("cancel", "nodes")
	return cmd
}

// replicasFlag parses --replicas. It returns nil if the flag was not given.
func replicasFlag(cmd *cobra.Command, text string) (*cluster.Replicas, error) {
	if !cmd.Flags().Changed("replicas") {
		return nil, nil
	}
	n, err := cluster.ParseReplicas(text)
	if err != nil {
		return nil, usageError{fmt.Errorf("read --replicas: %w", err)}
	}
	return &n, nil
}

func transfersCommand() *cobra.Command {
	return listCommand("transfers", "List the models that are being pulled or replicated", "/api/v1/transfers",
		func(w *tabwriter.Writer, l api.Transfers) {
			fmt.Fprintln(w, "ID\tMODEL\tNODE\tDONE\tRATE\tETA\tSOURCES")
			for _, t := range l.Transfers {
				rate, eta := t.State, "-"
				if t.State == api.TransferRunning {
					rate = cluster.FormatSize(t.Rate) + "/s"
				}
				if t.ETA != "" {
					eta = t.ETA
				}
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", t.ID, t.Model, t.Node, share(t.Have, t.Size), rate, eta, sourcesText(t))
			}
			printMissing(w, l.Missing)
		})
}

// sourcesText names the nodes from which a transfer gets its data. After a node that sends nothing, it says why.
func sourcesText(t api.Transfer) string {
	var from []string
	for _, s := range t.Sources {
		switch {
		case s.Banned:
			from = append(from, s.Node+"(banned: "+s.Failure+")")
		case s.Failure != "" && !s.Connected:
			from = append(from, s.Node+"("+s.Failure+")")
		default:
			from = append(from, s.Node)
		}
	}
	if t.Upstream {
		from = append(from, "registry")
	}
	if len(from) == 0 {
		return "none"
	}
	return strings.Join(from, " ")
}
