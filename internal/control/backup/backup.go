// Package backup makes and checks backups of the agreed state, and plans what a restore changes. It only computes: it has no files, clock
// or network.
//
// A backup has the desired models with their settings, and the users with their rights. It has nothing that lets anybody in, and no
// deletions. A restore only adds. Start reading at Of, then Plan.
package backup

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	firstFormat    = 1        // nobody has a priority; older versions read such a backup
	priorityFormat = 2        // there are no settings
	format         = 3        // raise it with each new field, also of cluster.Desired and cluster.UserRights
	maxSize        = 16 << 20 // bytes
)

// Of returns the backup of a State. confirmed says that the State has all changes that the cluster agreed on.
func Of(s *cluster.State, now time.Time, confirmed bool) api.Backup {
	b := api.Backup{
		Format: firstFormat, ClusterID: s.ClusterID, MadeAt: now.UTC().Truncate(time.Second),
		Incarnation: s.Incarnation, Version: s.Version, Unconfirmed: !confirmed,
		Models: []cluster.Desired{}, Machines: map[cluster.NodeID]string{}, Users: []cluster.UserRights{},
	}
	for _, key := range slices.Sorted(maps.Keys(s.Models)) {
		w := s.Models[key]
		if w.Deleted != nil {
			continue
		}
		w.Version = 0    // it means nothing in another cluster
		w.Replaces = nil // a restore must not replace what users have added
		b.Models = append(b.Models, w)
		for _, id := range slices.Concat(w.Nodes, w.Also) {
			b.Machines[id] = s.Members[id].Name
		}
	}
	all := users(s, now)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		b.Users = append(b.Users, all[name])
	}
	if cluster.HavePriorities(b.Users) {
		b.Format = priorityFormat
	}
	addSettings(&b, s)
	b.SHA256 = checksum(b)
	return b
}

// users returns each user with the rights of one valid key: the newest of those with the highest role. An invitation counts only for a
// user without a key. If any of a user's keys is barred from fallback providers, so is the user.
func users(s *cluster.State, now time.Time) map[string]cluster.UserRights {
	rank := func(k cluster.Key) int {
		if k.Kind == cluster.Invitation {
			return -1
		}
		return slices.Index(cluster.UserRoles(), k.Role)
	}
	all := maps.Clone(s.Keyless)
	for _, k := range slices.SortedFunc(maps.Values(s.Keys), func(a, b cluster.Key) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	}) {
		if _, err := s.Key(k.ID, now); err == nil {
			p := k.UserRights()
			_, wasBarred := cluster.SplitBar(all[k.User].Models)
			models, barred := cluster.SplitBar(p.Models)
			p.Models = cluster.JoinBar(models, barred || wasBarred)
			all[k.User] = p
		}
	}
	return all
}

// checksum returns the SHA-256 of a value's JSON, or "" if it has none.
func checksum(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// ErrNewer is the error of Read for a backup that only a newer version can read.
var ErrNewer = errors.New("it is a backup from a newer version of ollamamax")

// Read reads a backup and checks it. Its errors call the backup "it".
func Read(r io.Reader) (b api.Backup, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxSize+1))
	if err != nil {
		return b, err
	}
	if len(text) > maxSize {
		return b, fmt.Errorf("it is larger than the limit of %d MiB for a backup", maxSize>>20)
	}
	var head struct {
		Format int `json:"ollamamax_backup"`
	}
	switch err := json.Unmarshal(text, &head); {
	case !bytes.Contains(text, []byte(`"ollamamax_backup"`)):
		return b, errors.New("it is not an OllamaMax backup")
	case err != nil:
		return b, fmt.Errorf("it is truncated or damaged (%w)", err)
	case head.Format > format:
		return b, ErrNewer
	case bytes.Count(text, []byte(",")) > maxSize/32: // each "{}," of a list would take a hundred bytes of memory
		return b, errors.New("it has more entries than a cluster can hold")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&b); err != nil {
		return b, fmt.Errorf("it was altered or damaged (%w)", err)
	}
	if why := malformed(b); why != "" {
		return b, fmt.Errorf("it was altered or damaged (%s)", why)
	}
	return b, nil
}

// malformed returns what is malformed about a backup, or "".
func malformed(b api.Backup) string {
	sum := b.SHA256
	if b.SHA256 = ""; sum == "" || sum != checksum(b) {
		return "its checksum is wrong"
	}
	for _, w := range b.Models {
		if w.Split && (w.Replicas != 1 || len(w.Nodes) != 1) {
			return "a split model does not have exactly one head node"
		}
		for _, id := range slices.Concat(w.Nodes, w.Also) {
			if name := b.Machines[id]; name != cluster.CleanName(name) {
				return "a node's name is malformed"
			}
		}
	}
	if len(names(b)) < len(b.Models)+len(b.Users)+len(b.Settings) {
		return "it has a name twice"
	}
	return cluster.Restore{Models: b.Models, Users: b.Users, Settings: b.Settings}.Malformed()
}

// names returns the names of the models, users and settings in some backups. They cannot collide, because a model's name has a colon and
// a setting's has a space.
func names(backups ...api.Backup) map[string]bool {
	all := map[string]bool{}
	for _, b := range backups {
		for _, w := range b.Models {
			all[cluster.CanonicalModel(w.Name)] = true
		}
		for _, p := range b.Users {
			all[p.Name] = true
		}
		for _, s := range b.Settings {
			all[s.Name+" "+string(s.Node)] = true
		}
	}
	return all
}

// Covers reports whether b has all models and users of an earlier backup, and no recovery can have undone their settings.
func Covers(b, earlier api.Backup) bool {
	return b.Incarnation == earlier.Incarnation && len(names(b, earlier)) == len(names(b))
}

// Counts says how much a backup or a restore has, such as "models: 2, users: 1".
func Counts(models, users, settings int) string {
	text := fmt.Sprintf("models: %d, users: %d", models, users)
	if settings > 0 {
		text += fmt.Sprintf(", settings: %d", settings)
	}
	return text
}

// Advice says what to do about an error of Read.
func Advice(err error) string {
	if errors.Is(err, ErrNewer) {
		return "upgrade all nodes first"
	}
	return "give an unchanged file that `ollamamax backup FILE` wrote"
}
