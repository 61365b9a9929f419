package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/service"
)

func uninstallCommand() *cobra.Command {
	var copies, force bool
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Leave the cluster and remove the service; Ollama keeps its models, and gets its port back",
		Args:  noArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return uninstall(cmd, copies, force) },
	}
	cmd.Flags().BoolVar(&copies, "copy", false, "first replicate the models that no other node has")
	cmd.Flags().BoolVar(&force, "force", false,
		"continue even if models become unavailable to the cluster, or if this node cannot leave the cluster now")
	return cmd
}

func uninstall(cmd *cobra.Command, copies, force bool) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	if hasConnectService() {
		return uninstallConnect(ctx, out)
	}
	s := thisService()
	if err := s.Able(); err != nil {
		return err
	}
	files := datadir.Deletable(s.Data)
	cfg, err := config.Load(s.Config)
	if dir := dataDir(s, cfg); err == nil && dir != s.Data {
		s.Data, files = dir, datadir.Deletable(dir)
		if datadir.Foreign(dir) != "" { // files with these names may belong to another program
			files = nil
		}
	}
	_, configured := os.Stat(s.Config)
	if !s.Installed() && configured != nil && !member.IsMember(s.Data) {
		if places := existingPlaces(); len(places) > 0 { // for `ollamamax serve`
			return turnOff(out, places)
		}
		return errors.New("OllamaMax is not installed on this machine: there is nothing to remove")
	}
	err = nil
	var replicas []string
	if s.Installed() {
		replicas = clusterReplicas(ctx, s)
		if err = waitUntilIdle(ctx, cmd.ErrOrStderr(), s); err == nil {
			err = leaveCluster(cmd, s, copies, force)
		}
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, new(usageError)):
		return err
	case err != nil && !force:
		return fmt.Errorf("nothing was changed: %w. To uninstall anyway, add --force", err)
	case err != nil:
		fmt.Fprintf(out, "This node did not leave its cluster: %v.\nRun `ollamamax remove NODE` on another node, with this node's name.\n",
			err)
	}

	if err := returnOllamaPort(ctx, out, s); err != nil {
		return err
	}
	if err := removeService(ctx, out, s, cfg, files); err != nil {
		return err
	}
	fmt.Fprintln(out, "OllamaMax is uninstalled. Ollama keeps all of its models.")
	if len(replicas) > 0 {
		fmt.Fprintf(out, "The cluster has put these here, and `ollama rm` deletes them: %s\n", strings.Join(replicas, ", "))
	}
	return nil
}

// clusterReplicas returns the names of the models that the cluster has put on this machine. It returns none if the service does not respond.
func clusterReplicas(ctx context.Context, s service.Service) (names []string) {
	at := datadir.LocalAPI(s.RunDir)
	c, err := api.NewClient(at, datadir.LocalSecret(at, s.RunDir), clientTimeout)
	var status api.Status
	if at == "" || err != nil || c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
		return nil
	}

	for _, m := range selfIn(status).Models {
		if !m.AddedByUser() && !m.Asked {
			names = append(names, m.Name)
		}
	}
	return names
}

// removeService removes the service, these files of its data directory, its KV cache, and a configuration file that nobody has edited.
func removeService(ctx context.Context, out io.Writer, s service.Service, cfg config.Config, files []string) error {
	settings, readable := os.ReadFile(s.Config)
	stays, err := s.Uninstall(ctx, files)
	if err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}
	err = errors.Join(slotfolder.Clear(slotfolder.Own(s.Data)), slotfolder.Clear(cfg.PromptCache.Folder), turnOff(out, existingPlaces()))
	if err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}
	if readable == nil && isFirstSettings(s, settings) {
		err = os.Remove(s.Config)
		_ = os.Remove(filepath.Dir(s.Config)) // if nothing else is there
	} else if readable == nil {
		fmt.Fprintf(out, "Your configuration file %s was kept.\n", s.Config)
	}
	if stays {
		fmt.Fprintf(out, "Other files in %s were kept.\n", s.Data)
	}
	return err
}

// leaveCluster makes the service leave its cluster, if the cluster has other members.
func leaveCluster(cmd *cobra.Command, s service.Service, copies, force bool) error {
	at := datadir.LocalAPI(s.RunDir)
	if at == "" {
		return fmt.Errorf("the service is not running: `%s` shows its log, and `%s` starts it", s.Log, s.Restart)
	}
	c, err := api.NewClient(at, datadir.LocalSecret(at, s.RunDir), clientTimeout)
	if err != nil {
		return err
	}
	var status api.Status
	if err := c.Get(cmd.Context(), "/api/v1/cluster/status", &status); err != nil {
		return err
	}
	if status.Removed() {
		return nil
	}
	if len(status.Nodes) < 2 {
		var users api.Users
		err := c.Get(cmd.Context(), "/api/v1/users", &users)
		if err == nil && !force && slices.ContainsFunc(users.Users, isGuestWithKey) {
			err = errors.New("this is the only node, so its users would lose their API keys: `ollamamax user list` shows them")
		}
		return err
	}
	return removeNode(cmd.Context(), cmd, c, http.MethodPost, leavePath, copies, force)
}

// isGuestWithKey reports whether a user has API keys, other than those that install has offered to the owner.
func isGuestWithKey(u api.User) bool {
	who, _ := service.Installer() // without a name, the owner is called admin
	isOwner := u.Name == "ollama" || u.Name == cluster.SimilarName(who.Name, "admin")
	return u.Keys > 0 && !isOwner
}
