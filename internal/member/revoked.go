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

// A cluster that has lost its quorum is recovered from one node's State, which may lack the latest commands. That begins another history
// of the State, in which a revoked API key may be valid again. So each node remembers revocations outside the State, and repeats them.

const (
	// KeysFile is the file in the data directory that stores the seenKeys. It holds no secret.
	KeysFile = "seen-keys.json"
	// maxRevoked is the number of revocations that a node remembers.
	maxRevoked = 4096
	// revokeRetry is the pause after a failed attempt to revoke a key again.
	revokeRetry = 2 * time.Second
)

// seenKeys holds the API keys that this node has seen, by id. Valid keys are included, so that a revocation is noticed even across a crash.
type seenKeys map[string]seenKey

type seenKey struct {
	Created int64 `json:"created"`           // in Unix microseconds; an SSH key that is added again has the same id
	Revoked int64 `json:"revoked,omitempty"` // in Unix microseconds; 0 while the key is valid
	// Cluster and At name the State in which the key appeared or disappeared.
	Cluster string           `json:"cluster"`
	At      cluster.Position `json:"at"`
}

// isInHistoryOf reports whether s descends from the recorded State by commands alone, without a recovery or a fork.
func (k seenKey) isInHistoryOf(s *cluster.State) bool {
	return k.Cluster == s.ClusterID && k.At.Incarnation == s.Incarnation && s.Follows(k.At)
}

// after returns the keys as they are known after seeing s, and the ids of the revoked keys that have come back in it.
func (seen seenKeys) after(s *cluster.State, now time.Time) (next seenKeys, back []string) {
	// Begin with the keys that are valid in s.
	next = seenKeys{}
	for id, key := range s.Keys {
		next[id] = seenKey{Created: key.CreatedAt.UnixMicro(), Cluster: s.ClusterID, At: s.Position()}
	}

	for id, old := range seen {
		// A key with another creation time was added again on purpose, so its past does not count.
		present, listed := next[id]
		if listed && present.Created != old.Created {
			continue
		}

		wasRevoked := old.Revoked != 0
		if wasRevoked {
			// Within one history, a key comes back only on purpose: a change of permissions revokes it and creates it again.
			if listed && old.isInHistoryOf(s) {
				continue
			}

			// The revocation still holds. If s lists the key anyway, a recovery has brought it back.
			next[id] = old
			if listed {
				back = append(back, id)
			}
			continue
		}

		// The key was valid. Another history may never have had it, so its absence there would prove no revocation.
		if !old.isInHistoryOf(s) {
			continue
		}

		// In the same history, only a revocation makes a key disappear.
		if !listed {
			old.Revoked = now.UnixMicro()
			old.At = s.Position()
		}
		next[id] = old
	}

	next.dropOldest()
	return next, back
}

// dropOldest forgets all but the newest maxRevoked revocations.
func (seen seenKeys) dropOldest() {
	var revoked []string
	for id, key := range seen {
		if key.Revoked != 0 {
			revoked = append(revoked, id)
		}
	}

	newestFirst := func(a, b string) int { return cmp.Compare(seen[b].Revoked, seen[a].Revoked) }
	slices.SortFunc(revoked, newestFirst)
	for _, id := range revoked[min(len(revoked), maxRevoked):] {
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
		if len(back) > 0 && !m.isRemoved.Load() {
			if err := m.revokeAgain(ctx, c); err != nil {
				m.log.Debug("cannot revoke an API key again yet", "err", err)
				retry = time.After(revokeRetry)
			}
		}

		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			// This State may be set aside next, so its last revocations are saved now.
			m.noteKeys(c.State())
			return
		}
	}
}

// revokeAgain revokes the keys that have come back. It first gets the newest State, because a key may have been added again on purpose.
func (m *Member) revokeAgain(ctx context.Context, c *consensus.Consensus) error {
	if err := c.CatchUp(ctx); err != nil {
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
