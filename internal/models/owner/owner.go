// Package owner records which replicas on this node came through the cluster. Every other replica is the machine's own, and the cluster
// neither removes nor replaces it.
//
// Each such replica has an entry in a file. As soon as a user pulls, creates or copies a model of the same name directly in the engine,
// the digest or the time differs from the entry, and the replica is the machine's own. If the file is lost, every replica is kept.
//
// Package models asks it before it removes or replaces anything (remove.go, Models.mayReplace). Start reading at Owners.ReplicaOf.
package owner

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// ErrNotOurs is returned for a replica that the cluster must not touch.
var ErrNotOurs = errors.New("this machine has its own model with that name, so it is kept")

const replicasFile = "placed.json"

// Replica is the entry for a replica that came through the cluster.
type Replica struct {
	Cluster string `json:"cluster,omitempty"` // the id of the cluster; another one has no right to the replica
	Model   string `json:"model"`             // the name that the cluster calls the model by
	Digest  string `json:"digest"`            // the model's
	// Version is the State's version at which the replica was desired. An older State, such as a restored backup,
	// cannot remove or replace the replica.
	Version uint64 `json:"version,omitempty"`
	// Asked and Made are as in cluster.Model.
	Asked bool `json:"asked,omitempty"`
	Made  bool `json:"made,omitempty"`
	// Agreed says that a Made replica follows a later create of its name, because it was created through another node.
	Agreed bool `json:"agreed,omitempty"`
	// Modified is when the engine's name or the file last changed. The zero time matches no replica in an Ollama; a
	// file may not be there yet.
	Modified time.Time `json:"modified"`

	// The rest is only for a file in the folder of a llama-server.
	Blob string `json:"blob,omitempty"`
	Size int64  `json:"size,omitempty"`
	File string `json:"file,omitempty"` // in the folder
	// Passing is set while the file is being added or removed. It is not published during that time.
	Passing bool `json:"passing,omitempty"`
	// Checked is when the file was last verified, and Damaged is set if that check failed.
	Checked time.Time `json:"checked"`
	Damaged bool      `json:"damaged,omitempty"`
}

// Deps is what Owners needs of its node.
type Deps struct {
	Log *slog.Logger
	Dir string // where the files are kept
	// ClusterID is the id of the cluster that this node belongs to.
	ClusterID func() string
	// Folder is the engine's folder of models; "": not known.
	Folder func() string
	// Held is what the engine has under a canonical name.
	Held func(key string) (cluster.Model, bool)
}

// Owners records who owns each replica. It is safe for concurrent use. Its keys are canonical names.
type Owners struct {
	deps Deps

	mu        sync.Mutex
	replicas  map[string]Replica
	claims    map[string]claim
	isUnsaved bool // the last save has failed
}

// Kind is what a claimed replica is when it arrives.
type Kind int

// The kinds of claim.
const (
	Own   Kind = iota + 1 // the machine's own
	Asked                 // it came through the cluster, and a user has asked for it here
)

// claim records that a user has asked for a model on this node. It may replace only the model that had the name when the user asked.
type claim struct {
	digest   string
	kind     Kind
	replaces cluster.Model
	users    int // who ask for it
}

// Open loads the entries, and drops those for which keep returns false.
func Open(deps Deps, keep func(Replica) bool) (*Owners, error) {
	o := &Owners{deps: deps, replicas: map[string]Replica{}, claims: map[string]claim{}}
	data, err := atomicfile.Read(o.file(replicasFile))
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the list of replicas managed by the cluster: %w", err)
	}
	var all []Replica
	if json.Unmarshal(data, &all) != nil {
		deps.Log.Warn(
			"the list of replicas managed by the cluster is corrupted; all models on this node are kept as if users had added them",
			"file", o.file(replicasFile))
	}
	for _, c := range all {
		if keep(c) {
			o.replicas[cluster.CanonicalModel(c.Model)] = c
		}
	}
	return o, nil
}

func (o *Owners) file(name string) string { return filepath.Join(o.deps.Dir, name) }

// Disown deletes the entries in a folder: all models are users' from now on.
func Disown(dir string) error {
	if err := os.Remove(filepath.Join(dir, replicasFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the list of replicas managed by the cluster: %w", err)
	}
	return nil
}

// Disown deletes the entries: all models are users' from now on.
func (o *Owners) Disown() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.replicas = map[string]Replica{}
	return Disown(o.deps.Dir)
}

// Set changes the entry of a model; nil: there is none any more.
func (o *Owners) Set(key string, c *Replica) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, there := o.replicas[key]; c == nil && !there {
		return nil
	}
	if c == nil {
		delete(o.replicas, key)
	} else {
		o.replicas[key] = *c
	}
	return o.save()
}

// Release turns a created replica into an ordinary one, unless its digest has changed.
func (o *Owners) Release(key, digest string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.replicas[key]
	if c.Digest != digest {
		return nil
	}
	c.Made = false
	o.replicas[key] = c
	return o.save()
}

// RetrySave repeats a save that has failed, for example on a full disk. Otherwise a restart would make all replicas the machine's own.
func (o *Owners) RetrySave() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isUnsaved {
		_ = o.save() // the first failure was reported
	}
}

// save needs the lock.
func (o *Owners) save() error {
	all := slices.SortedFunc(maps.Values(o.replicas), func(a, b Replica) int { return strings.Compare(a.Model, b.Model) })
	err := atomicfile.WriteJSON(o.file(replicasFile), all)
	o.isUnsaved = err != nil
	if err != nil {
		// A stale entry could give the cluster a replica that is now a user's, so delete the file. That works on a full disk too.
		return errors.Join(fmt.Errorf("save the list of replicas managed by the cluster: %w", err), os.Remove(o.file(replicasFile)))
	}
	return nil
}

// Get returns the entry of a model. The replica may be a user's by now: see ReplicaOf.
func (o *Owners) Get(key string) (Replica, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	c, ok := o.replicas[key]
	return c, ok
}

// All returns all entries.
func (o *Owners) All() map[string]Replica {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.replicas)
}

// ReplicaOf returns the entry of a model that the engine has, if the cluster manages the replica and nobody has touched it since.
func (o *Owners) ReplicaOf(m cluster.Model) (Replica, bool) {
	c, there := o.Get(cluster.CanonicalModel(m.Name))
	ours := there && c.File == "" && c.Digest == m.Digest && !c.Modified.IsZero() && c.Cluster == o.deps.ClusterID() &&
		c.Modified.Equal(o.modified(m))
	return c, ours
}

// modified is when a model last got its name: as the engine says, or as its folder says if that is later.
func (o *Owners) modified(m cluster.Model) time.Time {
	at, dir := m.ModifiedAt, o.deps.Folder()
	name, err := manifest.ParseName(m.Name)
	if err != nil || dir == "" {
		return at
	}
	if linked := folder.Linked(dir, name); linked.After(at) {
		return linked
	}
	return at
}

// Placed records that a replica came through the cluster, and whether a user asked for it or created it. If this node crashes before
// the call, the replica counts as the machine's own, so the cluster never removes it.
func (o *Owners) Placed(m cluster.Model, version uint64) error {
	c := Replica{
		Cluster: o.deps.ClusterID(), Model: m.Name, Digest: m.Digest, Version: version, Modified: o.modified(m),
		Asked: m.Asked, Made: m.Made, Agreed: m.Made && !m.Asked,
	}
	return o.Set(cluster.CanonicalModel(m.Name), &c)
}

// Claim notes that a user asks this machine for a model that it lacks.
func (o *Owners) Claim(name, digest string, kind Kind) {
	key := cluster.CanonicalModel(name)
	held, _ := o.deps.Held(key)
	if held.Digest == digest {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	users := 1
	if was := o.claims[key]; was.digest == digest {
		users += was.users
	}
	o.claims[key] = claim{digest, kind, held, users}
}

// Unclaim records that a user no longer waits for a model. The model may still arrive, but the claim no longer lets it replace another.
func (o *Owners) Unclaim(name, digest string) {
	key := cluster.CanonicalModel(name)
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.claims[key]
	if c.digest != digest {
		return
	}
	if c.users--; c.users > 0 {
		o.claims[key] = c
	} else {
		delete(o.claims, key)
	}
}

// Claimed reports whether a user asks this machine for a model of this digest.
func (o *Owners) Claimed(key, digest string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return digest != "" && o.claims[key].digest == digest
}

// EndClaim drops the claim on a model that has arrived or was deleted, and returns its kind; 0 if there was none. If digest is
// "", any digest matches.
func (o *Owners) EndClaim(key, digest string) Kind {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.claims[key]
	if digest != "" && c.digest != digest {
		return 0
	}
	delete(o.claims, key)
	return c.kind
}

// MayReplace returns an error unless the model with the digest by may replace the one that the engine holds. version is the State's version
// at which the new model was desired.
func (o *Owners) MayReplace(held cluster.Model, by string, version uint64) error {
	o.mu.Lock()
	c := o.claims[cluster.CanonicalModel(held.Name)]
	o.mu.Unlock()
	if c.digest == by && c.replaces.Digest == held.Digest && c.replaces.ModifiedAt.Equal(held.ModifiedAt) {
		return nil
	}
	if ours, is := o.ReplicaOf(held); is && !ours.Made && version > ours.Version {
		return nil
	}
	return fmt.Errorf("assign the name %s to model %.12s: %w", held.Name, by, ErrNotOurs)
}
