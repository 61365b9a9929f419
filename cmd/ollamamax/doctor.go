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
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/service"
)

func doctorCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose problems on all nodes and suggest fixes",
		Long: "Checks the configuration, engines, GPUs, disks and clock of every node, and whether all nodes can reach each other.\n" +
			"It also lists engines that run on this machine but have not been added, and warns about models with only one replica.\n" +
			"It changes nothing. The exit status is 1 if there is something to fix; warnings do not affect it.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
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
			var apiError *api.Error
			if err != nil && (errors.As(err, &apiError) || errors.As(err, new(usageError)) || f.remote) {
				return err
			}
			var findings []doctor.Finding
			if err != nil {
				findings = diagnoseStopped(err)
			} else {
				findings = withFurtherChecks(cmd.Context(), &f, c, status, doctor.Diagnose(status, network, faults.Faults))
			}
			result := doctor.NewResult(findings)
			if f.json {
				text, _ := json.Marshal(result) // our own types always marshal
				fmt.Fprintf(cmd.OutOrStdout(), "%s\n", plaintext.EscapeJSON(text))
			} else {
				printFindings(cmd.OutOrStdout(), doctor.MergeShared(findings, status.Nodes))
			}
			if result.Problems > 0 {
				return fmt.Errorf("problems to fix: %d", result.Problems)
			}
			return nil
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print the findings as JSON")
	return cmd
}

// withFurtherChecks adds the findings about OLLAMA_HOST, unused engines, settings, and models that lack replicas.
func withFurtherChecks(ctx context.Context, f *clientFlags, c *api.Client, status api.Status, findings []doctor.Finding) []doctor.Finding {
	findings = append(findings, examineEngines(ctx, c, status, f.onThisMachine())...)
	if f.onThisMachine() {
		findings = append(readOllamaHost().diagnose(status, f.api), findings...)
	}
	var settings api.ClusterConfig
	_ = c.Get(ctx, clusterConfigPath, &settings) // only admins may ask, and an older node cannot tell
	findings = append(findings, doctor.WarnOfSettings(settings.Conflicts)...)
	var list api.Models
	_ = c.Get(ctx, "/api/v1/models", &list) // without the list, only some warnings are missing
	findings = append(findings, doctor.WarnOfOldOllamas(status.Nodes, list.Models)...)
	findings = append(findings, doctor.WarnOfNewNodes(status.Nodes, list.Models)...)
	return append(findings, doctor.WarnOfSingleReplicas(list.Models)...)
}

// diagnoseStopped finds out why a request to this machine's node has failed.
func diagnoseStopped(asking error) []doctor.Finding {
	finding := examineStopped(asking).Diagnose()
	if _, only := onlyConnects(); only {
		finding.What = errOnlyConnects.Error()
		if !errors.Is(asking, errOnlyConnects) {
			finding.What += "; " + asking.Error()
		}
		finding.Remedy = "Run this command on a node, or name one with --api and --token"
	}
	if note := readOllamaHost().noNodeNote(); note != "" {
		finding.Remedy += ". " + note
	}
	if _, hasMoved := service.TakenPort(); hasMoved {
		finding.Remedy += ". Meanwhile nothing serves port 11434: `sudo ollamamax install --take-port=false` gives it back to Ollama"
	}
	return []doctor.Finding{finding}
}

// engineSearch is "off" in tests, which must not contact the developer's own engines. It is a string so that the linker can set it.
var engineSearch = "on"

// examineEngines finds the engines that the entry node does not use. It probes the usual ports only if the command runs on that node's
// machine.
func examineEngines(ctx context.Context, c *api.Client, status api.Status, here bool) []doctor.Finding {
	var list api.Engines
	if c.Get(ctx, enginesPath, &list) != nil {
		return nil // an older node cannot add engines
	}
	var running []doctor.Running
	if here && engineSearch == "on" {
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

func printFindings(out io.Writer, findings []doctor.Finding) {
	if isTerminal(out) {
		slices.SortStableFunc(findings, func(a, b doctor.Finding) int { return urgency(b) - urgency(a) })
	}
	for _, f := range findings {
		fmt.Fprintln(out, f)
	}

	// They may have scrolled off the screen.
	urgent := slices.IndexFunc(findings, func(f doctor.Finding) bool { return urgency(f) == 0 })
	if isTerminal(out) && urgent > 0 {
		fmt.Fprintf(out, "\nProblems and warnings at the top of this list: %d\n", urgent)
	}
}

func urgency(f doctor.Finding) int {
	switch {
	case f.Problem():
		return 2
	case f.Warning:
		return 1
	}
	return 0
}

// examineStopped checks the service, its settings and its ports, after a request to this machine's node has failed.
func examineStopped(asking error) doctor.Stopped {
	s, cfg := thisService(), config.Default()
	found := doctor.Stopped{OS: runtime.GOOS, Installed: s.Installed(), Config: s.Config, Log: s.Log, Asking: asking}
	if found.Installed {
		cfg, found.Settings = config.Load(s.Config)
		found.Forbidden = errors.Is(found.Settings, fs.ErrPermission)
		if found.Settings == nil {
			found.Settings = cfg.Check()
		}
	}
	if found.Settings == nil {
		found.Ports = withOllamaHost(cfg.PortsFree(), cfg)
	}
	return found
}
