package main

import (
	"errors"
	"runtime"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/setup"
)

const (
	userFlag     = "user"
	takePortFlag = "take-port"
)

func installCommand() *cobra.Command {
	var request setup.Request
	var alwaysOn, isPerUser bool
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install OllamaMax as a service that starts at boot",
		Long: "Installs OllamaMax as a service that starts at boot. Ollama is not changed, unless you agree to it.\n" +
			"On Windows without an administrator, it installs for the current user instead, and starts at login.\n" +
			"At a terminal, a first installation offers to let other devices connect, to take over Ollama's port,\n" +
			"and to read Ollama's models if their folder is private.\n" +
			"Run it again to upgrade the service to this binary, to join a cluster, or to change the listen address or the engine,\n" +
			"which are both saved in the configuration file. To undo it, run `ollamamax uninstall`.\n" +
			"With --connect, the service runs `ollamamax connect` instead of a node, and clients at its --listen address need no API key.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("always-on") {
				request.Settings.Node.AlwaysOn = strconv.FormatBool(alwaysOn)
			}
			if isPerUser {
				request.Kind = setup.PerUser
			} else if cmd.Flags().Changed(userFlag) {
				request.Kind = setup.ForMachine
			}
			return install(cmd, request)
		},
	}

	cmd.Flags().StringVar(&request.JoinToken, "join", "",
		"join a cluster with a `TOKEN` from 'ollamamax token create' on one of its nodes; - reads it from standard input")
	cmd.Flags().StringVar(&request.Settings.API.Listen, "listen", "",
		"`HOST:PORT` of the API; :11435 exposes it on the network and requires API keys (default: 127.0.0.1:11435)")
	cmd.Flags().BoolVar(&alwaysOn, "always-on", false,
		"this machine stays on, so it keeps the quorum and replicas while the others sleep; saved as node.always_on")
	cmd.Flags().BoolVar(&isPerUser, userFlag, false,
		"on Windows, install for the current user; =false installs the service (default: keep the kind, or else by your rights)")
	addTakePortFlag(cmd, &request.TakePort, "take over Ollama's port 11434, so that no client needs a change; =false gives it back; "+
		"=0.0.0.0 exposes it if you have moved Ollama yourself")
	addReplicateFlag(cmd)
	engineFlags(cmd, &request.Settings)
	installConnectFlags(cmd, &request.Connection)
	return cmd
}

func addTakePortFlag(cmd *cobra.Command, value *setup.TakePort, usage string) {
	cmd.Flags().VarPF(value, takePortFlag, "", usage).NoOptDefVal = "true"
}

// install checks a request's flags, and has package setup carry it out.
func install(cmd *cobra.Command, request setup.Request) (err error) {
	if request.IsClient, err = installsConnect(cmd, connectService().Installed()); err != nil {
		return err
	}
	if _, err := cluster.ParseToken(request.JoinToken); request.JoinToken != "" && err != nil {
		return usageError{err}
	}
	if err := checkOneEngine(request.Settings); err != nil {
		return err
	}
	if request.Kind == setup.PerUser && runtime.GOOS != "windows" {
		return usageError{errors.New("--user works only on Windows: leave it out, or run `ollamamax serve` as your own user")}
	}

	host, err := setup.ThisHost(version)
	if err != nil {
		return err
	}
	user := userOf(cmd)
	request.Screen = screenOf(cmd)
	return setup.Install(cmd.Context(), host, user, setupCommands{cmd: cmd, user: user}, request)
}
