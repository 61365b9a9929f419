package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

func doctorCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose problems on all nodes and suggest fixes",
		Long: "Checks the configuration, engines, GPUs, disks and clock of every node, and whether all nodes can reach each other.\n" +
			"It also lists engines that run on this machine but have not been added, and models with only one replica.\n" +
			"It changes nothing. The exit status is 1 if there is something to fix; warnings do not affect it.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runDoctor(cmd, &f) },
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print the findings as JSON")
	return cmd
}

// runDoctor prints the findings, and returns an error if there is something to fix.
func runDoctor(cmd *cobra.Command, f *clientFlags) error {
	var status api.Status
	var network api.Network
	var faults api.Faults
	c, err := f.client(cmd.Context())
	if err == nil {
		err = c.Get(cmd.Context(), "/api/v1/cluster/status", &status)
	}
	if err == nil {
		err = c.Get(cmd.Context(), "/api/v1/network", &network)
	}
	if err == nil {
		err = c.Get(cmd.Context(), "/api/v1/faults", &faults)
	}

	var findings []doctor.Finding
	switch {
	case err == nil:
		findings = doctor.Diagnose(status, network, faults.Faults)
		findings = withFurtherChecks(cmd.Context(), f, c, status, findings)
	case isAPIError(err) || isUsageError(err) || f.remote:
		return err
	default:
		// This machine's own node does not respond, so the cause can be looked for here.
		findings = diagnoseStopped(err)
		findings[0].Remedy += closedPortNote(cmd.Context())
	}
	if !f.remote {
		findings = append(findings, examineMovedOllama(selfIn(status))...)
		findings = append(findings, examineTakenPort(cmd.Context())...)
		findings = append(findings, examineFirewall(cmd.Context(), selfIn(status))...)
		findings = append(findings, examineParent(status)...)
	}

	result := doctor.NewResult(findings)
	if f.json {
		// The result has only types that always marshal.
		text, _ := json.Marshal(result)
		fmt.Fprintf(cmd.OutOrStdout(), "%s\n", plaintext.EscapeJSON(text))
	} else {
		printFindings(cmd.OutOrStdout(), doctor.MergeShared(findings, status.Nodes))
	}

	if result.Problems > 0 {
		return fmt.Errorf("problems to fix: %d", result.Problems)
	}
	return nil
}

// withFurtherChecks adds the findings about OLLAMA_HOST, unused engines, settings, and models that lack replicas.
func withFurtherChecks(ctx context.Context, f *clientFlags, c *api.Client, status api.Status, findings []doctor.Finding) []doctor.Finding {
	findings = append(findings, examineEngines(ctx, c, status, f.onThisMachine())...)
	if f.onThisMachine() {
		findings = withOllamasClients(ctx, c, status, f.api, findings)
	}

	// If this request fails, some warnings are missing. Only admins may read the settings.
	var settings api.ClusterConfig
	_ = c.Get(ctx, clusterConfigPath, &settings)
	findings = append(findings, doctor.WarnOfSettings(settings.Conflicts)...)

	// The list of models is also needed only for warnings and suggestions.
	var list api.Models
	_ = c.Get(ctx, "/api/v1/models", &list)
	return append(findings, doctor.DiagnoseModels(status, list.Models)...)
}

// diagnoseStopped finds out why a request to this machine's node has failed.
func diagnoseStopped(requestErr error) []doctor.Finding {
	finding := examineStopped(requestErr).Diagnose()
	if _, only := onlyConnects(); only {
		finding.What = errOnlyConnects.Error()
		if !errors.Is(requestErr, errOnlyConnects) {
			finding.What += "; " + requestErr.Error()
		}
		finding.Remedy = "Run this command on a node, or name one with --api and --token"
	}

	if note := readOllamaHost().noNodeNote(); note != "" {
		finding.Remedy += ". " + note
	}
	return []doctor.Finding{finding}
}

// engineSearch is "off" in tests, which must not contact the developer's own engines. It is a string so that the linker can set it.
var engineSearch = "on"

// examineEngines finds the engines that the entry node does not use. It probes the usual ports only if the command runs on that node's
// machine.
func examineEngines(ctx context.Context, c *api.Client, status api.Status, onThisMachine bool) []doctor.Finding {
	var list api.Engines
	if c.Get(ctx, enginesPath, &list) != nil {
		// The other findings do not need this list.
		return nil
	}

	var running []doctor.Running
	if onThisMachine && engineSearch == "on" {
		for _, found := range engine.FindAt(ctx, engine.UsualURLs()) {
			r := doctor.Running{URL: found.URL, Called: "an engine", WantsKey: found.Status == nil}
			if found.Status != nil {
				r.Called = found.Status.Engine.Called()
			}
			running = append(running, r)
		}
	}
	return doctor.DiagnoseAdded(status, running, list.Problems)
}

// printFindings prints the findings. At a terminal, the most urgent ones come first.
func printFindings(out io.Writer, findings []doctor.Finding) {
	if isTerminal(out) {
		slices.SortStableFunc(findings, func(a, b doctor.Finding) int { return urgency(b) - urgency(a) })
	}
	for _, f := range findings {
		fmt.Fprintln(out, f)
	}

	// Problems and warnings may have scrolled off the screen. In the sorted list, the index of the first harmless finding is their number.
	urgent := slices.IndexFunc(findings, func(f doctor.Finding) bool { return urgency(f) == 0 })
	if isTerminal(out) && urgent > 0 {
		fmt.Fprintf(out, "\nProblems and warnings at the top of this list: %d\n", urgent)
	}
}

// urgency ranks a finding. Problems are highest, and a harmless finding is 0.
func urgency(f doctor.Finding) int {
	switch {
	case f.Problem():
		return 2
	case f.Warning:
		return 1
	}
	return 0
}

// examineParent warns if a per-user node has outlived the process that restarts it.
func examineParent(status api.Status) []doctor.Finding {
	if s := thisService(); !selfIn(status).PerUser || s.IsActive() {
		return nil
	}
	return []doctor.Finding{{
		Where:   "this node",
		What:    "the process that restarts it after a crash has ended",
		Remedy:  "Run `" + cluster.RestartPerUser + "`",
		Warning: true,
	}}
}

// examineStopped checks the service, its settings and its ports, after a request to this machine's node has failed.
func examineStopped(requestErr error) doctor.Stopped {
	s := thisService()
	found := doctor.Stopped{OS: runtime.GOOS, Installed: s.Installed(), Config: s.Config, Log: s.Log, RequestErr: requestErr}
	found.IsPerUser = s.IsPerUser()
	found.WasEnded = found.Installed && !s.IsActive()

	cfg := config.Default()
	if found.Installed {
		var err error
		cfg, err = config.Load(s.Config)
		found.Forbidden = errors.Is(err, fs.ErrPermission)
		if err == nil {
			err = cfg.Check()
		}
		if err != nil {
			found.Settings = err
			return found
		}
	}

	found.Ports = withOllamaHostNote(cfg.CheckPortsFree(), cfg)
	return found
}
