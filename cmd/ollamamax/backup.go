package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/input"
)

func backupCommand() *cobra.Command {
	var cmd *cobra.Command
	cmd = actionCommand("backup FILE", "Back up the cluster's model list, placements, users and settings", 1, "one FILE",
		func(ctx context.Context, c *api.Client, args []string) (string, error) {
			text, err := c.Exact().Do(ctx, http.MethodPost, "/api/v1/backup", nil)
			if err != nil {
				return "", explainNoBackups(err)
			}
			b, err := backup.Read(bytes.NewReader(text))
			if err != nil {
				return "", fmt.Errorf("check the new backup: %w: run this command on the node itself", err)
			}
			where := args[0]
			if where == "-" {
				where, err = "to standard output", printBackup(cmd, text)
			} else {
				err = saveBackup(cmd.OutOrStdout(), where, b, text)
			}
			if err != nil {
				return "", err
			}
			if b.Unconfirmed {
				fmt.Fprintln(cmd.ErrOrStderr(), "This node cannot reach a quorum, so the backup may be missing the latest changes.")
			}
			counts := backup.Counts(len(b.Models), len(b.Users), len(b.Settings))
			return fmt.Sprintf("saved %s (%s). It contains no API keys, model files or configuration files", where, counts), nil
		})
	cmd.Long = cmd.Short + ". The cluster keeps running.\n" +
		"The model list covers the models that were pulled, created or placed through the cluster.\n" +
		"A backup contains no API keys, model files or configuration files.\n" +
		"An existing FILE is overwritten only if it is an earlier backup of the same cluster.\n" +
		"If FILE is -, the backup goes to standard output."
	return cmd
}

// printBackup writes a backup to standard output, and moves the command's messages to standard error.
func printBackup(cmd *cobra.Command, text []byte) error {
	out := cmd.Root().OutOrStdout() // cmd.OutOrStdout would rewrite any advice inside the backup
	// The terminal of `docker exec -t` would mix the messages into the backup.
	if isTerminal(out) {
		return usageError{errors.New("standard output is a terminal: redirect it to a file, and pass -T to `docker compose exec`")}
	}
	cmd.SetOut(cmd.ErrOrStderr())
	_, err := out.Write(text)
	return err
}

// saveBackup writes the text of the backup b to a file. It refuses, or keeps a copy, if that would lose what the file holds.
func saveBackup(out io.Writer, name string, b api.Backup, text []byte) error {
	file := input.Path(name)
	if target, err := filepath.EvalSymlinks(file); err == nil { // else there is no file yet, or checkReplace refuses it
		file = target
	}
	if err := checkReplace(file, b); err != nil {
		return fmt.Errorf("%s was not overwritten: %w: choose another file name", name, err)
	}
	if err := keepEarlier(out, file, b); err != nil {
		return fmt.Errorf("keep the earlier backup: %w", err)
	}
	return atomicfile.Write(file, text)
}

// checkReplace returns an error if something would be lost when a new backup takes the place of a file.
func checkReplace(file string, b api.Backup) error {
	switch info, err := os.Lstat(file); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return errors.New("it is not a regular file")
	case info.Size() == 0:
		return nil
	}
	switch old, err := readBackup(file); {
	case err != nil:
		return err
	case old.ClusterID != b.ClusterID: // a nightly job on a machine that was set up again
		return errors.New("it is the backup of another cluster")
	case cluster.Position{Incarnation: old.Incarnation, Version: old.Version}.
		After(cluster.Position{Incarnation: b.Incarnation, Version: b.Version}):
		return errors.New("it contains changes that this node has not seen")
	}
	return nil
}

// keepEarlier copies the backup in a file to another name, if the new backup lacks a part of it. A nightly job must not overwrite the only
// record of what the cluster has lost through a mistake, a recovery or an old disk image.
func keepEarlier(out io.Writer, file string, b api.Backup) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && len(text) == 0) {
		return nil
	} else if err != nil {
		return err
	}
	old, err := backup.Read(input.NewReader(bytes.NewReader(text)))
	if err != nil || backup.Covers(b, old) {
		return err
	}
	kept := fmt.Sprintf("%s.%s-%.8s", file, old.MadeAt.Local().Format(time.DateOnly), old.SHA256)
	if err := atomicfile.Write(kept, text); err != nil {
		return err
	}
	fmt.Fprintf(out, "The previous backup may contain something that is no longer in the cluster, so it was kept as %s.\n", kept)
	return nil
}

func readBackup(file string) (api.Backup, error) {
	f, err := os.Open(file)
	if err != nil {
		return api.Backup{}, errors.Unwrap(err) // the caller names the file
	}
	defer f.Close()
	return backup.Read(input.NewReader(f))
}

// explainNoBackups explains the error of a node that lacks the routes.
func explainNoBackups(err error) error {
	if e := (*api.Error)(nil); errors.As(err, &e) && e.Code == api.CodeNotFound {
		return errors.New(e.Origin + " runs an older version of OllamaMax, which does not support backups: upgrade it first")
	}
	return err
}

func restoreCommand() *cobra.Command {
	var dryRun, force, yes bool
	var cmd *cobra.Command
	cmd = actionCommand("restore FILE", "Restore missing models, placements, users and settings from a backup", 1, "one FILE",
		func(ctx context.Context, c *api.Client, args []string) (string, error) {
			b, err := backupToRestore(args[0], cmd.InOrStdin())
			if err != nil {
				return "", err
			}
			var plan api.Restored
			path := fmt.Sprint("/api/v1/restore?force=", force)
			if err := c.Call(ctx, http.MethodPost, path+"&dry_run=true", b, &plan); err != nil {
				return "", explainNoBackups(err)
			}
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			fmt.Fprintf(w, "The backup is from %s. Restoring only adds what is missing; nothing is deleted or replaced.\n",
				b.MadeAt.Local().Format("2006-01-02 15:04"))
			models, users := printRestored(w, "model", plan.Models), printRestored(w, "user", plan.Users)
			settings := printRestored(w, "setting", plan.Settings)
			switch err := w.Flush(); {
			case err != nil:
				return "", err
			case models[api.RestoreAdd]+users[api.RestoreAdd]+settings[api.RestoreAdd] == 0:
				return "nothing to restore", nil
			case dryRun:
				return "nothing was changed (--dry-run)", nil
			case !yes && isTerminal(cmd.InOrStdin()) && !agreesToRestore(cmd):
				return "", errors.New("nothing was restored")
			}
			if _, err := c.Do(ctx, http.MethodPost, path+"&plan="+plan.Plan, b); errors.As(err, new(*api.Error)) {
				return "", err
			} else if err != nil {
				return "", fmt.Errorf("%w. Either everything was restored or nothing was, so it is safe to run the command again", err)
			}
			counts := backup.Counts(models[api.RestoreAdd], users[api.RestoreAdd], settings[api.RestoreAdd])
			done := fmt.Sprintf("restored (%s, skipped: %d)", counts, models[api.RestoreSkip]+users[api.RestoreSkip]+settings[api.RestoreSkip])
			if users[api.RestoreAdd] > 0 {
				done += "\nThese users have no API keys yet. " +
					"`ollamamax invite NAME` or `ollamamax key create NAME` creates one with the permissions listed above"
			}
			return done, nil
		})
	cmd.Long = cmd.Short + ".\n" +
		"The command lists the changes first and, at a terminal, asks for confirmation. Nothing is deleted or replaced.\n" +
		"Nodes and API keys are not restored. In a new cluster, first add the nodes under their old names,\n" +
		"then restore the backup, and then invite the users again.\n" +
		"If FILE is -, the backup is read from standard input, and the command does not ask for confirmation."
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only check the backup and list the changes")
	cmd.Flags().BoolVar(&force, "force", false,
		"continue even if the backup is from another cluster, and this cluster already has models or users")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

// backupToRestore reads the backup in a file, or in standard input if name is "-".
func backupToRestore(name string, stdin io.Reader) (b api.Backup, err error) {
	if name == "-" {
		const advice = "redirect a backup into it, and pass -T to `docker compose exec` or -i to `docker exec` and `kubectl exec`"
		if isTerminal(stdin) {
			return b, usageError{errors.New("standard input is a terminal: " + advice)}
		}
		in := bufio.NewReader(stdin)
		_, err = in.Peek(1)
		if errors.Is(err, io.EOF) {
			return b, errors.New("standard input is empty: " + advice)
		}
		name = "standard input"
		b, err = backup.Read(input.NewReader(in))
	} else {
		b, err = readBackup(input.Path(name))
	}
	if err != nil {
		return b, fmt.Errorf("read %s: %w: %s", name, err, backup.Advice(err))
	}
	return b, nil
}

// printRestored prints a line for each item, and returns how often each action occurs.
func printRestored(w io.Writer, kind string, items []api.RestoredItem) map[string]int {
	count := map[string]int{}
	for _, item := range items {
		count[item.Action]++
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", item.Action, kind, item.Name, item.Note)
	}
	return count
}

func agreesToRestore(cmd *cobra.Command) bool {
	answer := askUser(cmd.Context(), cmd.InOrStdin(), cmd.ErrOrStderr(), "Restore this? [y/N] ")
	return answer == "y" || answer == "yes"
}

// sayRestoredRights tells which rights a user from a backup gets, since they are not the defaults.
func sayRestoredRights(cmd *cobra.Command, user, rights string) {
	if rights != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s was restored from a backup and gets the %s.\n", user, rights)
	}
}
