package member

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// home is where a node ran last.
type home struct {
	Place string   `json:"place"` // the machine's name and the data directory
	Addrs []string `json:"addrs"` // where other nodes reached it
}

// placeOf returns the value of home.Place. If the machine's name is unknown, only the folder counts.
func placeOf(dataDir string) string {
	name, _ := os.Hostname()
	if abs, err := filepath.Abs(dataDir); err == nil {
		dataDir = abs
	}
	return name + ":" + dataDir
}

// askMembersTimeout is how long a node waits for other members when it asks them, such as at its start or in `ollamamax recover`.
const askMembersTimeout = 3 * time.Second

// checkCopy refuses to run a copy of a data directory while the original runs, because both would be the same member. A data directory
// that was moved, or restored from a backup, may run. The check dials the original, since a cloned machine has the same name and folder.
func (m *Member) checkCopy(ctx context.Context) error {
	last := m.file.read().Home
	if last == nil {
		return nil
	}

	// Only TCP addresses are tried, because a closed TCP port refuses at once.
	addrs := slices.DeleteFunc(slices.Clone(last.Addrs), func(a string) bool { return !strings.Contains(a, "/tcp/") })
	if len(addrs) == 0 {
		return nil
	}

	// The dialling host needs a key of its own, because a host cannot dial its own identity.
	throwawayKey, _, err := crypto.GenerateEd25519Key(rand.Reader)
	if err != nil {
		return err
	}
	host, err := openDialOnlyHost(m.deps.Network, throwawayKey)
	if err != nil {
		return err
	}
	defer host.Close()

	ctx, cancel := context.WithTimeout(ctx, askMembersTimeout)
	defer cancel()
	reached, _ := host.Connect(ctx, addrs)
	if len(reached) == 0 {
		return nil
	}

	// If the running node uses this very folder, the folder is no copy, and HasState reports that it is in use.
	if _, err := consensus.HasState(m.raftDir()); err != nil {
		return err
	}
	return fmt.Errorf("start: %s is a copy of the data directory of a running node (%s), %s", m.cfg.DataDir, last.Place, copyAdvice)
}

const copyAdvice = "and two nodes cannot share one identity. Delete identity.key, membership.json and raft in this copy. " +
	"To put both nodes in one cluster, then start with --join and a join token from that node"

// checkIssuer refuses a token that this node does not know although it leads to this node's identity. It is how a copy shows whose
// original was alone, because checkCopy cannot dial a closed port.
func (m *Member) checkIssuer(token cluster.JoinToken) error {
	_, isKnown := m.State().Tokens[token.ID]
	if isKnown || len(token.Addrs) == 0 || !strings.HasSuffix(token.Addrs[0], "/p2p/"+string(m.id)) {
		return nil
	}
	return cluster.Explained(cluster.ErrNotAllowed, "join: this node has the identity of the one that created the token. "+
		"If that is another machine, "+m.cfg.DataDir+" is a copy of its data directory, "+copyAdvice)
}

// openDialOnlyHost opens a host that no other machine can dial.
func openDialOnlyHost(n netx.Network, key crypto.PrivKey) (*mesh.Host, error) {
	return mesh.Open(mesh.Config{Listen: []string{"/ip4/127.0.0.1/tcp/0"}}, key, nil, mesh.Deps{Network: n})
}
