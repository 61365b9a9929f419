package main

import (
	"context"
	"encoding/json"
	"errors"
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
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// modelCommands returns the commands about models and their copies.
func modelCommands() []*cobra.Command {
	return []*cobra.Command{
		modelsCommand(),
		pullCommand(),
		placeCommand(),
		actionCommand("rm MODEL", "Delete a model from this machine, and the copies that the cluster made of it", 1, "one MODEL", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			answer, err := c.Do(ctx, http.MethodDelete, modelPath(args[0], ""), nil)
			done := "removed " + args[0]
			var deleted api.Deleted
			if len(answer) > 0 && json.Unmarshal(answer, &deleted) == nil && len(deleted.Kept) > 0 {
				done += "; copies that people put on " + strings.Join(deleted.Kept, ", ") + " stay: delete them there"
			}
			return done, err
		}),
		actionCommand("stop MODEL", "Unload a model from the memory of all machines", 1, "one MODEL", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			_, err := c.Do(ctx, http.MethodPost, dialect.GenerateRoute, map[string]any{"model": args[0], "keep_alive": 0})
			return "stopped " + args[0], err
		}),
		transfersCommand(),
	}
}

func modelPath(name, tail string) string { return "/api/v1/models/" + url.PathEscape(name) + tail }

func modelsCommand() *cobra.Command {
	return listCommand("models", "List the models, and which machines have or should have them", "/api/v1/models", printModels)
}

func printModels(w *tabwriter.Writer, m api.Models) {
	fmt.Fprintln(w, "MODEL\tSIZE\tDIGEST\tWANTED\tMACHINES")
	for _, m := range m.Models {
		bytes, digest, on := "-", "-", []string{}
		if m.Wanted != nil {
			digest = shortDigest(m.Wanted.Digest)
		}
		if len(m.Replicas) > 0 {
			bytes, digest = cluster.FormatSize(m.Replicas[0].Size), shortDigest(m.Replicas[0].Of())
		} else if others := m.InOtherEngines; len(others) > 0 && others[0].Digest != "" {
			bytes, digest = cluster.FormatSize(others[0].Size), shortDigest(others[0].Digest)
		}
		if m.Conflict {
			digest = "conflict"
		}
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
				at += "(off)"
			} else if r.Damaged {
				at += "(damaged)"
			}
			if r.Spread != "" {
				at += " (" + r.Spread + ")"
			}
			on = append(on, at)
		}
		if len(on) == 0 {
			on = append(on, "none")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", m.Name, bytes, digest, wantedText(m.Wanted), strings.Join(on, " "))
	}
}

// engineText returns "pc" for the main engine of that machine, and "pc/vllm" for another one.
func engineText(node, engine string) string {
	if engine == "" {
		return node
	}
	return node + "/" + engine
}

// wantedText describes where a model should be, such as "2 on alpha,beta disk=ssd pinned".
func wantedText(w *api.Wanted) string {
	if w == nil {
		return "-"
	}
	if w.Split {
		return "spread by " + strings.Join(w.Nodes, ",")
	}
	text := w.Replicas.String()
	if len(w.Nodes) > 0 {
		text += " on " + strings.Join(w.Nodes, ",")
	}
	if len(w.Also) > 0 && (len(w.Nodes) == 0 || w.Replicas.Of(len(w.Nodes)) < len(w.Nodes)) { // else Nodes says it all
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

// placeText names the machines that should have a model, such as "studio, tower" or "2 machines".
func placeText(w *api.Wanted) string {
	switch {
	case w.Split:
		return strings.Join(w.Nodes, ", ") + " and to use the memory of other machines"
	case w.Replicas == cluster.EveryNode && len(w.Nodes) == 0:
		return "all machines"
	case len(w.Nodes) == 0 && w.Replicas == 1:
		return "1 machine"
	case len(w.Nodes) == 0:
		return w.Replicas.String() + " machines"
	case w.Replicas.Of(len(w.Nodes)) < len(w.Nodes):
		return w.Replicas.String() + " of " + strings.Join(w.Nodes, ", ")
	}
	return strings.Join(w.Nodes, ", ")
}

func pullCommand() *cobra.Command {
	var replicas string
	var nodes []string
	var insecure bool
	var cmd *cobra.Command
	cmd = actionCommand("pull MODEL", "Download a model once, and copy it to other machines", 1, "one MODEL", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		wish := api.Download{Nodes: nodes, Stream: true, Insecure: insecure}
		var err error
		if wish.Replicas, err = replicasFlag(cmd, replicas); err != nil {
			return "", err
		}
		bar := newProgress(cmd.ErrOrStderr())
		err = c.Stream(ctx, http.MethodPost, modelPath(args[0], "/download"), wish, bar.record)
		bar.end()
		switch {
		case ctx.Err() != nil:
			err = fmt.Errorf("pull %s: interrupted, but the machines may continue: see `ollamamax transfers`", args[0])
		case err == nil && !bar.success:
			err = fmt.Errorf("pull %s: the connection ended before the model was there. The download may continue: see `ollamamax transfers`, or pull the model again", args[0])
		}
		return "pulled " + args[0], err
	})
	cmd.Flags().StringVar(&replicas, "replicas", "", "how many machines should have a copy: `N` or all")
	cmd.Flags().Var((*listFlag)(&nodes), "nodes", "put a copy on each of these machines and on no others: `A,B`; with --replicas, on some of them")
	cmd.Flags().BoolVar(&insecure, "insecure", false, "allow a registry without TLS")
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

func placeCommand() *cobra.Command {
	var replicas string
	var nodes, also, labels []string
	var pin, preload, split, force bool
	var cmd *cobra.Command
	cmd = actionCommand("place MODEL", "Choose which machines, or how many, should have a model", 1, "one MODEL", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		if !slices.ContainsFunc([]string{"replicas", "nodes", "also", "label", "pin", "preload", "split"}, cmd.Flags().Changed) {
			return "", usageError{errors.New("say where the model should be: give --replicas, --nodes, --also, --label, --pin, --preload or --split")}
		}
		if split && (len(nodes) > 1 || len(also) > 0 || replicas != "" && replicas != "1") {
			return "", usageError{errors.New("a split model has one copy: give --split alone, or with the one machine that leads in --nodes. Other machines take part if they set engine.lend")}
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
		answer, err := c.Do(ctx, http.MethodPut, modelPath(args[0], "/placement"), p)
		var done string
		var placed api.Placed
		if err == nil && json.Unmarshal(answer, &placed) == nil && placed.Wanted != nil {
			done = args[0] + " is to be on " + placeText(placed.Wanted) + "; see `ollamamax models`"
			for _, r := range placed.Replicas {
				if placed.Wanted.Split && r.Spread != "" {
					done = args[0] + ": " + r.Spread
				}
			}
			for _, left := range placed.LeftOut {
				done += "\n" + left.Node + " gets no copy: " + left.Why
			}
		}
		return done, err
	})
	cmd.Flags().StringVar(&replicas, "replicas", "", "how many machines should have a copy: `N` or all")
	cmd.Flags().Var((*listFlag)(&nodes), "nodes", "put a copy on each of these machines and on no others: `A,B`; with --replicas, on some of them; \"\" allows all machines")
	cmd.Flags().Var((*listFlag)(&also), "also", "`MACHINE` that gets a copy too; other copies stay")
	cmd.Flags().StringArrayVar(&labels, "label", nil, "only machines with this label may have a copy: `K=V`; may be repeated; replaces earlier labels; \"\" removes them")
	cmd.Flags().BoolVar(&pin, "pin", false, "never remove copies, even if there are more than --replicas")
	cmd.Flags().BoolVar(&split, "split", false, "run a model that is too large for one machine on several; --nodes may name the one that leads them; --split=false goes back")
	cmd.Flags().BoolVar(&force, "force", false, "with --split: also if the model would write more slowly than people read, or cannot run now")
	cmd.Flags().BoolVar(&preload, "preload", false, "keep the model loaded on each machine that has it")
	return cmd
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

func transfersCommand() *cobra.Command {
	return listCommand("transfers", "List the models that are being downloaded or copied", "/api/v1/transfers", func(w *tabwriter.Writer, l api.Transfers) {
		fmt.Fprintln(w, "ID\tMODEL\tMACHINE\tDONE\tRATE\tETA\tSOURCES")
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
