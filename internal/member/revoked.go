package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// A recovery can replace the State with one that lacks a revocation. So each node remembers revocations outside the State.

const (
	// KeysFile has the seenKeys. It holds no secret.
	KeysFile    = "seen-keys.json"
	maxRevoked  = 4096
	revokeRetry = 2 * time.Second
)

// seenKeys holds the API keys that this node has seen, by id. Valid keys are included, so that a revocation is noticed even across a crash.
type seenKeys map[string]seenKey

type seenKey struct {
	Created int64 `json:"created"`           // in Unix microseconds; an SSH key that is added again has the same id
	Revoked int64 `json:"revoked,omitempty"` // likewise
	// Cluster and At name the State in which the key appeared or disappeared.
	Cluster string           `json:"cluster"`
	At      cluster.Position `json:"at"`
}

// precedes reports whether s descends from the recorded State by commands alone, without a recovery or a fork.
func (k seenKey) precedes(s *cluster.State) bool {
	return k.Cluster == s.ClusterID && k.At.Incarnation == s.Incarnation && s.Follows(k.At)
}

// after returns the keys as they are known after seeing s, and the ids of the revoked keys that have come back in it.
func (seen seenKeys) after(s *cluster.State, now time.Time) (next seenKeys, back []string) {
	next = seenKeys{}
	for id, key := range s.Keys {
		next[id] = seenKey{Created: key.CreatedAt.UnixMicro(), Cluster: s.ClusterID, At: s.Position()}
	}
	for id, old := range seen {
		present, listed := next[id]
		switch {
		case listed && present.Created != old.Created: // added again on purpose
		case old.Revoked == 0 && !old.precedes(s): // a key that is missing from another history need not have been revoked
		case old.Revoked == 0 && !listed:
			old.Revoked, old.At = now.UnixMicro(), s.Position()
			next[id] = old
		case old.Revoked == 0, !listed:
			next[id] = old
		case !old.precedes(s): // otherwise a change of permissions has revoked the key and created it again
			next[id], back = old, append(back, id)
		}
	}
	next.dropOldest()
	return next, back
}

func (seen seenKeys) dropOldest() {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(seen)), func(id string) bool { return seen[id].Revoked == 0 })
	slices.SortFunc(ids, func(a, b string) int { return cmp.Compare(seen[b].Revoked, seen[a].Revoked) })
	for _, id := range ids[min(len(ids), maxRevoked):] {
		delete(seen, id)
	}
}

func (m *Member) loadSeenKeys() {
	data, err := atomicfile.Read(filepath.Join(m.cfg.DataDir, KeysFile))
	if err == nil {
		err = json.Unmarshal(data, &m.seenKeys)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		m.log.Warn("cannot read which API keys were revoked: after a recovery, check `ollamamax key list`", "err", err)
	}
}

// noteKeys remembers the keys of a State, and returns the ids of the revoked ones that are back in it.
func (m *Member) noteKeys(s *cluster.State) []string {
	if !s.Founded() {
		return nil
	}
	next, back := m.seenKeys.after(s, time.Now())
	if maps.Equal(next, m.seenKeys) {
		return back
	}
	m.seenKeys = next
	data, err := json.Marshal(next)
	if err == nil {
		err = atomicfile.Write(filepath.Join(m.cfg.DataDir, KeysFile), data)
	}
	if err != nil {
		m.log.Warn("cannot save which API keys were revoked", "err", err)
	}
	return back
}

// keepRevoked revokes keys again that a recovery has brought back, until ctx ends.
func (m *Member) keepRevoked(ctx context.Context, c *consensus.Consensus) {
	for {
		changed := c.Changed()
		var retry <-chan time.Time
		back := m.noteKeys(c.State())
		if len(back) > 0 && m.Removed() == "" {
			if err := m.revokeAgain(ctx, c); err != nil {
				m.log.Debug("cannot revoke an API key again yet", "err", err)
				retry = time.After(revokeRetry)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			m.noteKeys(c.State()) // this State may be set aside next
			return
		}
	}
}

func (m *Member) revokeAgain(ctx context.Context, c *consensus.Consensus) error {
	if err := c.CatchUp(ctx); err != nil { // a key may have been added again since
		return err
	}
	for _, id := range m.noteKeys(c.State()) {
		if err := m.Apply(ctx, cluster.Command{At: time.Now(), RevokeKeys: &cluster.RevokeKeys{ID: id}}); err != nil {
			return err
		}
		m.log.Warn("revoked an API key again, because a recovery had brought it back", "id", id)
	}
	return nil
}
