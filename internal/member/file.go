package member

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// The files and folders of this package in a data directory.
const (
	File         = "membership.json" // makes the directory that of a member
	IdentityFile = "identity.key"
	RaftFolder   = "raft"
)

// membershipFile is the file membership.json in the data directory, by which a node finds its cluster after a restart. It is safe for
// concurrent use.
type membershipFile struct {
	path string

	mu sync.Mutex
	membership
	unsaved bool // the content is newer than the file
}

// membership is the file's content.
type membership struct {
	ClusterID string `json:"cluster_id"`
	// Incarnation is the highest incarnation of the cluster that this node has heard of. Each recovery begins a higher one, and a State
	// of an older one does not count.
	Incarnation uint64                      `json:"incarnation,omitempty"`
	Addrs       map[cluster.NodeID][]string `json:"addrs,omitempty"`   // where peers were last reached
	Token       string                      `json:"token,omitempty"`   // the id of the join token that made this node a member
	Removed     string                      `json:"removed,omitempty"` // why this node is no longer in that cluster, until it has its own
	// HasLeft says that the cluster is the one that this node has founded after leaving another. Left says why it has left, until the new
	// cluster is in use.
	HasLeft bool   `json:"has_left,omitempty"`
	Left    string `json:"left,omitempty"`
	// Settings are those that a node takes from its former cluster to its own, until it has founded that.
	Settings cluster.Settings `json:"settings,omitempty"`
	// Name is set while a rename overrides the configured name. It stays when the node changes to another cluster.
	Name *givenName `json:"name,omitempty"`
	// Home is where the node ran last. If it runs elsewhere now, the data directory may be a copy.
	Home *home `json:"home,omitempty"`
}

// whyLeft returns the reason for Member.Left.
func (k membership) whyLeft() string { return cmp.Or(k.Removed, k.Left) }

// awaitsOwnCluster reports whether the node is no longer in one cluster, and has yet to found its own.
func (k membership) awaitsOwnCluster() bool {
	return k.Removed != "" || (k.HasLeft && k.ClusterID == "")
}

// loadMembership reads membership.json. If the file does not exist, the membership is empty.
func loadMembership(dir string) (*membershipFile, error) {
	f := &membershipFile{path: filepath.Join(dir, File)}
	data, err := atomicfile.Read(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read membership: %w", err)
	}

	// Files that were written until December 2026 have the cluster's id in another place.
	var old struct {
		Trust struct {
			ClusterID string `json:"cluster_id"`
		} `json:"trust"`
	}
	if err := cmp.Or(json.Unmarshal(data, &old), json.Unmarshal(data, &f.membership)); err != nil {
		return nil, fmt.Errorf("read membership %s: %w: restore it from a backup, "+
			"or delete identity.key, membership.json and raft there and join again with a token", f.path, err)
	}
	f.ClusterID = cmp.Or(f.ClusterID, old.Trust.ClusterID)
	return f, nil
}

// IsMember reports whether the node of a data directory belongs to a cluster, even a single-node one.
func IsMember(dataDir string) bool {
	f, err := loadMembership(dataDir)
	return err == nil && f.ClusterID != "" && f.Removed == ""
}

// read returns the content. Its map is never changed.
func (f *membershipFile) read() membership {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.membership
}

// change applies edit and writes the file, atomically. edit must copy a map before it changes it.
func (f *membershipFile) change(edit func(*membership)) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	next := f.membership
	edit(&next)
	data, err := json.MarshalIndent(next, "", "  ")
	if err != nil {
		return err
	}
	if err := atomicfile.Write(f.path, append(data, '\n')); err != nil {
		return err
	}

	f.membership = next
	f.unsaved = false
	return nil
}

// changeSoon applies edit at once, even if the disk is full. The next change or save writes it.
func (f *membershipFile) changeSoon(edit func(*membership)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit(&f.membership)
	f.unsaved = true
}

// setAddrs changes the addresses of a peer, as changeSoon does.
func (f *membershipFile) setAddrs(id cluster.NodeID, addrs []string) {
	f.changeSoon(func(k *membership) {
		next := make(map[cluster.NodeID][]string, len(k.Addrs)+1)
		maps.Copy(next, k.Addrs)
		next[id] = addrs
		k.Addrs = next
	})
}

// save writes the file if it has unsaved changes.
func (f *membershipFile) save() error {
	f.mu.Lock()
	unsaved := f.unsaved
	f.mu.Unlock()

	if !unsaved {
		return nil
	}
	return f.change(func(*membership) {})
}

// Identity returns the id of the node with that data directory, which must exist. A new node gets its id here.
func Identity(dataDir string) (cluster.NodeID, error) {
	key, err := mesh.LoadIdentity(filepath.Join(dataDir, IdentityFile))
	if err != nil {
		return "", err
	}
	return mesh.NodeID(key)
}
