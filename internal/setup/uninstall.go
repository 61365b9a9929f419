package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/service"
)

// Uninstall leaves the cluster, gives Ollama its port back, and removes the service with its data.
func Uninstall(ctx context.Context, host Host, user User, commands Commands, request Request) error {
	j := &job{Host: host, User: user, commands: commands, request: request}
	return j.alone(ctx, j.uninstall)
}

func (j *job) uninstall(ctx context.Context) error {
	if j.HasConnectService() {
		return j.uninstallConnect(ctx)
	}
	s := j.Services.Node()
	if err := errors.Join(j.Services.CheckInstallable(s), j.Services.CheckSoleNode(s)); err != nil {
		return err
	}
	if err := j.checkNoKindChange(j.request.Force); err != nil {
		return err
	}

	// The settings may name another data directory than the service's usual one.
	files := datadir.Deletable(s.Data)
	cfg, err := config.Load(s.Config)
	if dir := DataDir(s, cfg); err == nil && dir != s.Data {
		s.Data = dir
		files = datadir.Deletable(dir)
		// In a folder that is shared with another program, even files with a node's names may belong to that program.
		if datadir.Foreign(dir) != "" {
			files = nil
		}
	}

	if !j.hasSomethingToRemove(s) {
		// The user may still have enabled the KV cache for `ollamamax serve`.
		if found, err := j.commands.DisableCaches(); found {
			return err
		}
		j.Say("%s", j.moveBackStep(ctx, s))
		return errors.New("OllamaMax is not installed on this machine: there is nothing to remove")
	}

	r := removal{job: j, service: s, knowsDataDir: err == nil}
	self, err := r.leave(ctx)
	if err != nil {
		return err
	}
	if err := node.DeleteScoringCopies(ctx, s.Data, ollamaAt{j.Network, self.Engine}); err != nil {
		j.Say("Ollama still has the scoring copies of rerankers, and deletes them when it is restarted in an hour or later.\n")
	}

	moveBack := j.moveBackStep(ctx, s)
	if err := j.returnOllamaPort(ctx, s); err != nil {
		return err
	}
	defer j.Say("%s", moveBack)
	if err := j.removeService(ctx, s, cfg, files); err != nil {
		return err
	}

	j.Say("OllamaMax is uninstalled. Ollama keeps all of its models.\n")
	if replicas := clusterReplicas(self); len(replicas) > 0 {
		j.Say("The cluster has put these here, and `ollama rm` deletes them: %s\n", strings.Join(replicas, ", "))
	}
	return nil
}

// checkNoKindChange refuses to uninstall while the node may be in the folder of either kind. With force, it gives the change up.
func (h Host) checkNoKindChange(force bool) error {
	if _, found := service.UnfinishedChange(h.Account.Home); !found {
		return nil
	}
	if force {
		return h.Disk.EndChange(h.Account.Home)
	}
	return fmt.Errorf("nothing was changed: a change of the installation's kind was interrupted. To finish it, first run %s",
		cluster.AsAdministrator("windows", "ollamamax install"))
}

// hasSomethingToRemove reports whether the service is installed, or an interrupted command has left a part of it.
func (h Host) hasSomethingToRemove(s service.Service) bool {
	// The files in a per-user installation's folder may be those of `ollamamax serve`.
	if s.IsPerUser() {
		return h.Services.Installed(s) || s.HasRemains()
	}
	_, err := os.Stat(s.Config)
	return h.Services.Installed(s) || err == nil || member.IsMember(s.Data)
}

// describeService returns the service's node, or the zero value if that does not respond.
func (h Host) describeService(ctx context.Context, s service.Service) cluster.Node {
	return *SelfIn(h.serviceStatus(ctx, s, clientTimeout))
}

// ollamaAt sends requests whose URLs have only a path to a node's Ollama.
type ollamaAt struct {
	network netx.Network
	engine  *cluster.Engine
}

func (o ollamaAt) RoundTrip(r *http.Request) (*http.Response, error) {
	if o.engine == nil || o.engine.Site == nil {
		return nil, errors.New("the address of Ollama is unknown")
	}

	r = r.Clone(r.Context())
	r.URL.Scheme = "http"
	r.URL.Host = o.engine.Site.Address()
	direct := http.Transport{DialContext: o.network.Dial, DisableKeepAlives: true, ResponseHeaderTimeout: clientTimeout}
	return direct.RoundTrip(r)
}

// clusterReplicas returns the names of a machine's managed replicas.
func clusterReplicas(self cluster.Node) (names []string) {
	for _, m := range self.Models {
		if m.Placed {
			names = append(names, m.Name)
		}
	}
	return names
}

// removeService removes the service, these files of its data directory, its KV cache, and a configuration file that nobody has edited.
// The data of a node that `ollamamax serve` has made stays, unless the node has left its cluster.
func (j *job) removeService(ctx context.Context, s service.Service, cfg config.Config, files []string) error {
	mark := s.Mark()
	if mark != service.Created {
		files = nil
	}

	if len(files) > 0 {
		// A full disk must not prevent this command. Without the record, repeating it may need --force.
		_ = j.Disk.Write(removalRecord(s), nil)
	}
	if err := errors.Join(j.closeModelFolder(s), j.Disk.RemoveAll(portAnswerRecord(s)), j.Services.Deactivate(ctx, s)); err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}
	j.closeFirewall(ctx, s)

	// A per-user installation has its configuration file in the data directory, where it would count as another file.
	settings, err := sharedfile.ReadFile(s.Config)
	hasConfigFile := err == nil && mark != service.Unmarked
	removesConfig := hasConfigFile && isInitialSettings(s, settings)
	if removesConfig && filepath.Dir(s.Config) == s.Data {
		files = append(files, filepath.Base(s.Config))
	}
	keptFiles, err := j.Services.RemoveFiles(s, files)
	if err != nil {
		return fmt.Errorf("uninstall: %w\nClose the programs that use those files, and repeat this command", err)
	}
	if err := j.removeCaches(s, cfg, mark); err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}

	if removesConfig {
		err = j.Disk.RemoveAll(s.Config)
		// This removes the folder only if it is empty.
		_ = sharedfile.Remove(filepath.Dir(s.Config))
	} else if hasConfigFile {
		j.Say("Your configuration file %s was kept.\n", s.Config)
	}
	if keptFiles && mark == service.Adopted {
		j.Say("The node in %s was kept, because you had made it with \"ollamamax serve\".\n", s.Data)
	} else if keptFiles {
		j.Say("Other files in %s were kept.\n", s.Data)
	}
	return err
}

// removalRecord returns the path of a file that exists from the moment at which a node has no cluster to leave any more, until all of its
// other files are deleted.
func removalRecord(s service.Service) string { return filepath.Join(s.Data, datadir.Uninstalling) }

// abandonRemoval prepares an installation after an interrupted uninstall. A node that is still whole goes on. The rest of one that has lost
// its membership is deleted, because a new node must not start with an old one's identity and keys.
func (h Host) abandonRemoval(s service.Service) error {
	if !exists(removalRecord(s)) {
		return nil
	}

	names := []string{datadir.Uninstalling}
	if !hasMembershipFile(s.Data) {
		names = datadir.Deletable(s.Data)
	}
	for _, name := range names {
		if err := h.Disk.RemoveAll(filepath.Join(s.Data, name)); err != nil {
			return err
		}
	}
	return nil
}

// removeCaches deletes the KV caches of a node whose data directory had this mark, and undoes `ollamamax cache on`.
func (j *job) removeCaches(s service.Service, cfg config.Config, mark service.Mark) error {
	_, err := j.commands.DisableCaches()
	if err != nil && s.IsPerUser() {
		// Windows has one such cache for all users, and it may be another one's.
		j.Say("The KV cache was kept: %v.\n", cmp.Or(errors.Unwrap(err), err))
		err = nil
	}

	if mark != service.Created {
		return err
	}
	return errors.Join(err, slotfolder.Clear(slotfolder.Own(s.Data)), slotfolder.Clear(cfg.PromptCache.Folder))
}
