package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/report"
)

const (
	reportEntryTimeout = 5 * time.Second  // for the responses of the entry node, which is the one that the command connects to
	reportNodesTimeout = 12 * time.Second // for collecting the diagnostics of all nodes
)

func reportCommand() *cobra.Command {
	var f clientFlags
	var dataDir string
	cmd := &cobra.Command{
		Use:   "report [FILE]",
		Short: "Write an archive to attach to a bug report",
		Long: "Writes a ZIP archive with the versions, doctor's findings, incidents, settings, recent logs, crashes, goroutines and\n" +
			"hardware of all nodes. Prompts, API keys and tokens are left out, names and addresses are masked, and nothing is uploaded.\n" +
			"It also works while this machine's node is down. FILE defaults to ollamamax-report-TIME.zip, and - is standard output.",
		RunE: func(cmd *cobra.Command, args []string) error {
			file := time.Now().Format("ollamamax-report-20060102-150405.zip")
			if len(args) > 0 {
				if err := exactArgs(1, "at most one FILE")(cmd, args); err != nil {
					return err
				}
				file = input.Path(args[0])
			}

			r, err := collectReport(cmd, &f, input.Path(dataDir))
			if interrupted := cmd.Context().Err(); interrupted != nil {
				return interrupted
			}
			if err != nil {
				return err
			}

			for _, note := range r.Missing() {
				fmt.Fprintln(cmd.ErrOrStderr(), "Missing:", plaintext.Line(note))
			}
			return writeReport(cmd, r, file)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&dataDir, "data-dir", "",
		"data `DIR` to read if this machine's node is down (default: the service's, or ~/.ollamamax)")
	return cmd
}

// collectReport collects the diagnostics of the whole cluster. If this machine's node does not send its own, they are read from disk.
func collectReport(cmd *cobra.Command, f *clientFlags, dataDir string) (*report.Report, error) {
	ctx := cmd.Context()
	r := report.New()
	versions := map[string]string{"command": version, "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH}

	c, status, keys, err := askEntryNode(ctx, f)
	hasEntryNode := false
	switch {
	case err == nil:
		fmt.Fprintln(cmd.ErrOrStderr(), "Collecting from all nodes. The archive has these names for them:")
		for i, n := range status.Nodes {
			fmt.Fprintf(cmd.ErrOrStderr(), "  %s  %s\n", report.Folder(i), plaintext.Line(n.Name))
			engine := "no engine"
			if n.Engine != nil {
				engine = fmt.Sprintf("%s %s", n.Engine.Kind, n.Engine.Version)
			}
			versions[report.Folder(i)] = fmt.Sprintf("%s on %s/%s, %s", n.Version, n.OS, n.Arch, engine)
		}

		hasEntryNode = addCluster(ctx, r, f, c, status)
		// Learn adds no file. It makes the report mask the names that it finds, here those of the users.
		r.MaskNamesIn(keys)
	case isRefusal(err) || !f.onThisMachine():
		return nil, err
	default:
		r.NoteMissing("the other nodes", "this machine's node is not responding: run `ollamamax report` there, on any of them")
		r.Add("doctor.json", doctor.NewResult(diagnoseStopped(err)))
	}

	if !hasEntryNode && f.onThisMachine() {
		addThisMachine(ctx, r, dataDir)
	}
	r.Add("versions.json", versions)
	return r, nil
}

// askEntryNode gets the cluster's status, and the list of API keys, whose users' names must be masked. Only an admin may list the keys.
func askEntryNode(ctx context.Context, f *clientFlags) (c *api.Client, status api.Status, keys api.Keys, err error) {
	ctx, cancel := context.WithTimeout(ctx, reportEntryTimeout)
	defer cancel()

	c, err = f.client(ctx)
	if err == nil {
		err = c.Get(ctx, "/api/v1/cluster/status", &status)
	}
	if err == nil {
		err = c.Get(ctx, "/api/v1/keys", &keys)
	}
	return c, status, keys, err
}

// isRefusal reports whether the user has to change the command. Other errors mean that the node is down or still starting.
func isRefusal(err error) bool {
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		return refusal.Code == api.CodeNoKey || refusal.Code == api.CodeForbidden
	}
	return isUsageError(err)
}

// addCluster adds the diagnostics of all nodes and doctor's findings. It reports whether the entry node has sent its own diagnostics.
func addCluster(ctx context.Context, r *report.Report, f *clientFlags, c *api.Client, status api.Status) bool {
	collecting, cancel := context.WithTimeout(ctx, reportNodesTimeout)
	defer cancel()
	found := r.Collect(collecting, c, status)

	ctx, cancel = context.WithTimeout(ctx, reportEntryTimeout)
	defer cancel()
	findings := doctor.Diagnose(status, found.Network, found.Faults.Faults)
	findings = withFurtherChecks(ctx, f, c, status, findings)
	r.Add("doctor.json", doctor.NewResult(findings))
	return found.HasSelf
}

// addThisMachine adds what can be read from disk without the node. If dataDir is "", it finds the data directory itself.
func addThisMachine(ctx context.Context, r *report.Report, dataDir string) {
	const folder = "this-machine"
	file := ""
	usualDir := config.Default().Node.DataDir
	if s := thisService(); s.Installed() {
		file = s.Config
		usualDir = s.Data
	}
	if dir, only := onlyConnects(); only {
		usualDir = dir
	}
	cfg, err := config.Load(file)
	if err == nil && cfg.Node.DataDir != config.Default().Node.DataDir {
		usualDir = cfg.Node.DataDir
	}
	dataDir = cmp.Or(dataDir, usualDir)

	var settings []byte
	if err == nil {
		settings, err = yaml.Marshal(cfg.Masked())
	}
	if err == nil {
		settings, err = yaml.YAMLToJSON(settings)
	}
	if err == nil {
		r.Add(folder+"/settings.json", api.Settings{Config: settings, Sources: cfg.Sources, File: file})
	} else {
		r.NoteMissing("this machine's settings", "they cannot be read: `ollamamax doctor` says why")
	}

	if _, err := sharedfile.ReadDir(filepath.Join(dataDir, logfile.Folder)); err != nil {
		r.NoteMissing("this machine's log", err.Error()+": try sudo or --data-dir")
	}

	// The names and addresses of the other nodes must be masked too. A single node has no such folder.
	peers, _ := sharedfile.ReadDir(filepath.Join(dataDir, datadir.Peers))
	for _, peer := range peers {
		if entry, err := atomicfile.Read(filepath.Join(dataDir, datadir.Peers, peer.Name())); err == nil {
			r.MaskNamesIn(json.RawMessage(entry))
		}
	}

	if incidents, err := atomicfile.Read(filepath.Join(dataDir, datadir.Faults)); err == nil {
		r.Add(folder+"/incidents.json", json.RawMessage(incidents))
	}
	r.AddNode(folder, report.OfStoppedNode(ctx, dataDir))
}

// writeReport writes the archive to a new file, or to standard output if file is "-".
func writeReport(cmd *cobra.Command, r *report.Report, file string) error {
	archive, err := r.Archive()
	if err != nil {
		return fmt.Errorf("write report: %w", err)
	}

	if file == "-" {
		// The root command's output is used, because cmd's own rewrites any ollamamax command that it finds in the data.
		out := cmd.Root().OutOrStdout()
		if isTerminal(out) {
			return usageError{errors.New("standard output is a terminal: redirect it to a file")}
		}
		_, err := out.Write(archive)
		return err
	}

	// All users may read the file, so that the user's browser can upload it even if this command ran under sudo.
	out, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return fmt.Errorf("write report: %w: name another FILE, or - for standard output", err)
	}
	_, err = out.Write(archive)
	if err = errors.Join(err, out.Close()); err != nil {
		return errors.Join(fmt.Errorf("write report: %w: is the disk full?", err), sharedfile.Remove(file))
	}

	fmt.Fprintf(cmd.OutOrStdout(), "Wrote %s. Nothing was uploaded.\n", file)
	fmt.Fprintln(cmd.OutOrStdout(), "The names of models and folders are not masked, so look through it before you share it.")
	return nil
}
