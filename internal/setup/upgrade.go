package setup

import (
	"context"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/service"
)

// versionTimeout limits each attempt to learn the version of the installed service.
const versionTimeout = 3 * time.Second

// oldService is the service that `install` has found. Its zero value stands for a first installation.
type oldService struct {
	version string // "" if it is unknown
	dataDir string
}

func (h Host) findOldService(ctx context.Context, s service.Service) oldService {
	if !h.Services.Installed(s) {
		return oldService{}
	}

	// The running node is asked first, because a package manager has replaced the program by now.
	old := oldService{version: h.runningVersion(ctx, s), dataDir: s.Data}
	if old.version == "" {
		old.version = h.Services.ProgramVersion(ctx, s)
	}
	if cfg, err := config.Load(s.Config); err == nil {
		old.dataDir = DataDir(s, cfg)
	}
	return old
}

// announceRestart tells the node with this data directory that it will be back in a moment, so that it keeps the cluster's only vote.
func (h Host) announceRestart(dataDir string) {
	if dataDir != "" {
		// After an error, such as a full disk, the node hands its vote over as for a shutdown. That is no reason to stop an upgrade.
		_ = h.Disk.AnnounceRestart(dataDir)
	}
}

func (h Host) withdrawRestart(dataDir string) {
	if dataDir != "" {
		h.Disk.WithdrawRestart(dataDir)
	}
}

// replacementText says which version this program has replaced, if that was another one.
func (old oldService) replacementText(version string) string {
	if old.version == "" || old.version == version {
		return ""
	}
	return fmt.Sprintf("Replaced OllamaMax %s with %s.\n", plaintext.Line(old.version), version)
}

// runningVersion returns the version of the service's node, or "" if it does not respond.
func (h Host) runningVersion(ctx context.Context, s service.Service) string {
	return SelfIn(h.serviceStatus(ctx, s, versionTimeout)).Version
}

// InstalledNode returns the version of the installed service, or "" if that is unknown, and the number of nodes in its cluster, or 0 if
// it does not respond.
func (h Host) InstalledNode(ctx context.Context) (version string, nodes int) {
	s := h.Services.Node()
	return h.findOldService(ctx, s).version, len(h.serviceStatus(ctx, s, versionTimeout).Nodes)
}
