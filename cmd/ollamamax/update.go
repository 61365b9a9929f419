package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const updatesPath = "/api/v1/updates"

// updater is one run of `ollamamax update`.
type updater struct {
	cmd                  *cobra.Command
	client               *api.Client
	check, yes, insecure bool
}

func updateCommand() *cobra.Command {
	var f clientFlags
	var u updater
	cmd := &cobra.Command{
		Use:   "update [MODEL...]",
		Short: "Update models to their registries' versions on all nodes",
		Long: "Update the named models, or all, to their registries' versions on all nodes.\n" +
			"Each is downloaded once, and the old version serves meanwhile. A replica that a user added is replaced only after a confirmation.",
		RunE: func(cmd *cobra.Command, models []string) (err error) {
			u.cmd = cmd
			if u.client, err = f.client(cmd.Context()); err != nil {
				return err
			}
			return u.run(cmd.Context(), models, f.json)
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print the results as JSON")
	cmd.Flags().BoolVar(&u.check, "check", false, "only list the models that have a newer version")
	cmd.Flags().BoolVar(&u.yes, "yes", false, "also replace the replicas that users added, without asking")
	cmd.Flags().BoolVar(&u.insecure, "insecure", false, "allow a registry without TLS")
	return cmd
}

func (u *updater) run(ctx context.Context, models []string, asJSON bool) error {
	query := url.Values{"model": models, "insecure": {fmt.Sprint(u.insecure)}}
	var updates api.Updates
	if err := u.client.Get(ctx, updatesPath+"?"+query.Encode(), &updates); err != nil {
		return explainNoRoute(err, "update models")
	}
	out := u.cmd.OutOrStdout()
	if !u.check {
		if err := u.update(ctx, updates.Models); err != nil {
			return err
		}
	}
	if asJSON {
		if err := json.NewEncoder(out).Encode(updates); err != nil {
			return err
		}
	} else {
		printUpdates(out, updates.Models)
	}
	return u.verdict(updates.Models)
}

// update updates the outdated models, and puts their results in the place of their checks.
func (u *updater) update(ctx context.Context, checked []api.Update) error {
	req := api.UpdateRequest{Stream: true, Insecure: u.insecure, Confirmed: u.confirm(ctx, checked)}
	for _, m := range checked {
		if m.State == api.UpdateOutdated {
			req.Models = append(req.Models, m.Model)
		}
	}
	if len(req.Models) == 0 {
		return nil
	}
	bar := newProgress(u.cmd.ErrOrStderr())
	err := u.client.Stream(ctx, http.MethodPost, updatesPath, req, func(record []byte) error {
		var p api.UpdateProgress
		if err := json.Unmarshal(record, &p); err != nil {
			return fmt.Errorf("read progress: %w", err)
		}
		i := slices.IndexFunc(checked, func(m api.Update) bool { return m.Model == p.Model })
		switch {
		case i < 0:
			bar.success = p.Status == api.Success
		case p.Result != nil:
			checked[i] = *p.Result
		default:
			p.Status = p.Model + ": " + p.Status
			bar.show(p.Progress)
		}
		return nil
	})
	bar.end()
	switch {
	case ctx.Err() != nil:
		return errors.New("the update was interrupted; run it again to continue")
	case err == nil && !bar.success:
		return errors.New("the connection closed before the update finished; run it again to continue")
	}
	return err
}

// confirm lists the replicas that may be a user's own work, and returns them if the user agrees to replace them.
func (u *updater) confirm(ctx context.Context, checked []api.Update) (confirmed []api.ConfirmedUpdate) {
	for _, m := range checked {
		for _, r := range m.Outdated {
			if r.NeedsConfirmation {
				confirmed = append(confirmed, api.ConfirmedUpdate{Model: m.Model, Node: r.Node, Digest: r.Digest})
			}
		}
	}
	if len(confirmed) == 0 {
		return nil
	}
	w := tabwriter.NewWriter(u.cmd.ErrOrStderr(), 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "Users added these replicas, so they may be older versions or their own work under the same name:")
	for _, c := range confirmed {
		fmt.Fprintf(w, "  %s\ton %s\t%s\n", c.Model, c.Node, shortDigest(c.Digest))
	}
	_ = w.Flush() // there is nowhere to report the error
	if u.yes {
		return confirmed
	}
	answer := askUser(ctx, u.cmd.InOrStdin(), u.cmd.ErrOrStderr(),
		"Replace them too? This cannot be undone. The cluster's own replicas are updated either way. [y/N] ")
	if !isTerminal(u.cmd.InOrStdin()) {
		fmt.Fprintln(u.cmd.ErrOrStderr())
	}
	if answer == "y" || answer == "yes" {
		return confirmed
	}
	return nil
}

func printUpdates(out io.Writer, updates []api.Update) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "MODEL\tSTATE\tDOWNLOAD\tNOTES")
	for _, m := range updates {
		download := "-"
		if m.State == api.UpdateOutdated || m.State == api.UpdateDone {
			download = cluster.FormatSize(m.DownloadSize)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", m.Model, m.State, download, updateNotes(m))
	}
	_ = w.Flush() // there is nowhere to report the error
	if reasons := longReasons(updates); len(reasons) > 0 {
		fmt.Fprintf(out, "\n%s\n", strings.Join(reasons, "\n"))
	}
}

func updateNotes(m api.Update) string {
	if m.State == api.UpdateFailed {
		return "see below"
	}
	if m.Why != "" {
		return m.Why
	}
	var nodes []string
	for _, r := range m.Outdated {
		if r.NeedsConfirmation {
			nodes = append(nodes, r.Node+" (a user's replica)")
		} else {
			nodes = append(nodes, r.Node)
		}
	}
	if len(nodes) == 0 {
		return "-"
	}
	return "outdated on " + strings.Join(nodes, ", ")
}

// longReasons says why models have failed, and why replicas are not replaced at once. These texts would not fit into the table.
func longReasons(updates []api.Update) (lines []string) {
	for _, m := range updates {
		if m.State == api.UpdateFailed {
			lines = append(lines, m.Model+": "+m.Why)
			continue
		}
		for _, r := range m.Outdated {
			if r.Why != "" && !r.NeedsConfirmation {
				lines = append(lines, m.Model+" on "+r.Node+": "+r.Why)
			}
		}
	}
	return lines
}

// verdict returns an error if a model has failed, or has kept a replica for lack of a confirmation.
func (u *updater) verdict(updates []api.Update) error {
	var failed, unconfirmed []string
	for _, m := range updates {
		if m.State == api.UpdateFailed {
			failed = append(failed, m.Model)
		}
		if slices.ContainsFunc(m.Outdated, func(r api.OutdatedReplica) bool { return r.NeedsConfirmation }) {
			unconfirmed = append(unconfirmed, m.Model)
		}
	}
	switch {
	case len(failed) > 0 && u.check:
		return fmt.Errorf("could not check %s", strings.Join(failed, ", "))
	case len(failed) > 0:
		return fmt.Errorf("could not update %s; the old version goes on serving", strings.Join(failed, ", "))
	case len(unconfirmed) > 0 && !u.check:
		return fmt.Errorf("kept the replicas of %s that users added: answer y, or add --yes", strings.Join(unconfirmed, ", "))
	}
	return nil
}
