package backup

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Lost returns the models of a backup that the cluster has neither placed nor stored. Only a registry can bring them back.
func Lost(b api.Backup, s *cluster.State, v *cluster.View) []cluster.Desired {
	held := heldDigests(v)
	return slices.DeleteFunc(slices.Clone(b.Models), func(w cluster.Desired) bool {
		_, desired := s.DesiredModel(w.Name)
		return desired || held[w.Digest]
	})
}

// heldDigests returns the digests that some node has, under any name.
func heldDigests(v *cluster.View) map[string]bool {
	held := map[string]bool{}
	for _, n := range v.Nodes {
		for _, m := range n.Models {
			held[m.Digest] = true
		}
	}
	return held
}

// Plan returns the change that restores a backup, and says what happens to each model and user in the backup. inRegistry has the canonical
// names of the Lost models that their registries still have.
func Plan(b api.Backup, s *cluster.State, v *cluster.View, inRegistry map[string]bool) (cluster.Restore, api.Restored) {
	var change cluster.Restore
	result := api.Restored{Models: []api.RestoredItem{}, Users: []api.RestoredItem{}}
	p := planner{backup: b, state: s, view: v, held: heldDigests(v), inRegistry: inRegistry}
	for _, w := range b.Models {
		action, note := p.model(&w)
		if action == api.RestoreAdd {
			change.Models = append(change.Models, w)
		}
		result.Models = append(result.Models, api.RestoredItem{Name: w.Name, Action: action, Note: note})
	}
	// A cluster that was recovered since may have lost users. Otherwise an administrator has removed those who are missing.
	lostNothing := s.ClusterID == b.ClusterID && s.Incarnation == b.Incarnation && s.Version >= b.Version
	known := s.Users()
	for _, user := range b.Users {
		item := api.RestoredItem{Name: user.Name}
		switch {
		case known[user.Name]:
			item.Action = api.RestoreKeep
		case lostNothing:
			item.Action, item.Note = api.RestoreSkip, "was removed since the backup; had the "+Rights(user)
		default:
			item.Action, item.Note = api.RestoreAdd, Rights(user)
			change.Users = append(change.Users, user)
		}
		result.Users = append(result.Users, item)
	}
	change.Settings, result.Settings = p.clusterSettings()
	result.Plan = checksum(change)
	return change, result
}

// CheckCluster returns an error if the backup is from another cluster, and this cluster has a model or a user that the backup lacks. One
// administrator does not count: a new cluster needs one. So a restore into a new cluster can be repeated.
func CheckCluster(b api.Backup, s *cluster.State, now time.Time) error {
	if b.ClusterID == s.ClusterID {
		return nil
	}
	models, users := maps.Clone(s.Models), users(s, now)
	maps.DeleteFunc(models, func(_ string, w cluster.Desired) bool { return w.Deleted != nil })
	for _, w := range b.Models {
		if key := cluster.CanonicalModel(w.Name); models[key].Digest == w.Digest {
			delete(models, key)
		}
	}
	for _, p := range b.Users {
		delete(users, p.Name)
	}
	own := slices.Concat(slices.Sorted(maps.Keys(models)), slices.Sorted(maps.Keys(users)))
	if len(own) == 0 || (len(own) == 1 && users[own[0]].Role == cluster.RoleAdministrator) {
		return nil
	}
	return &api.Error{
		Code:    api.CodeConflict,
		Message: "the backup is from another cluster, and this cluster has its own models or users, such as " + own[0],
		Hint:    "check the file and the node. To add the backup to this cluster anyway, give --force (in the API: ?force=true)",
	}
}

// Rights describes what a user may do, such as "role user, models llama*, limit 600/m".
func Rights(p cluster.UserRights) string {
	text := "role " + string(p.Role)
	models, barred := cluster.SplitBar(p.Models)
	if len(models) > 0 {
		text += ", models " + strings.Join(models, " ")
	}
	if barred {
		text += ", no fallback"
	}
	if p.Priority != cluster.Normal {
		text += ", " + p.Priority.String() + " priority"
	}
	for _, l := range p.Limits {
		text += ", limit " + l.String()
	}
	return text
}

type planner struct {
	backup     api.Backup
	state      *cluster.State
	view       *cluster.View
	held       map[string]bool // the digests that some node has, under any name
	inRegistry map[string]bool
}

// model decides what happens to a model of the backup, and adapts w to this cluster.
func (p planner) model(w *cluster.Desired) (action, note string) {
	nodes, missing := p.machines(w.Nodes)
	also, alsoMissing := p.machines(w.Also)
	w.Nodes, w.Also = nodes, also
	now, desired := p.state.DesiredModel(w.Name)
	pull := "use `ollamamax pull " + w.Name + "`"
	switch {
	case desired && now.Digest != w.Digest:
		return api.RestoreKeep, "the cluster has another model of this name now"
	case desired && !now.SameAs(*w):
		return api.RestoreKeep, "has other settings now; in the backup: " + p.settings(*w)
	case desired:
		return api.RestoreKeep, ""
	case len(nodes) == 0 && len(missing) > 0: // it may be private, or too large for the others
		return api.RestoreSkip, "may only be on " + strings.Join(missing, ", ") + ": add a node of that name and restore again, or " + pull
	}
	downloadable := p.inRegistry[cluster.CanonicalModel(w.Name)]
	placed := false
	for _, r := range p.view.Replicas(w.Name) {
		if r.Model.Of() != "" && !r.Is(w.Digest) { // the name would change its meaning for the clients of other nodes
			return api.RestoreSkip, r.Node.Name + " has another model of this name, which stays"
		}
		placed = placed || r.Model.Placed
	}
	if w.Made && !p.held[w.Digest] && !downloadable { // Made also marks a model that an Ollama had pulled before it joined
		return api.RestoreSkip,
			"no node has its files, and no registry has this version: add a node that has it and restore again, or " + pull
	}
	w.Version = now.Version
	if len(nodes) > 0 && w.Replicas != cluster.EveryNode {
		w.Replicas = min(w.Replicas, cluster.Replicas(len(nodes)))
	}
	note = p.settings(*w)
	if missing = slices.Compact(slices.Sorted(slices.Values(append(missing, alsoMissing...)))); len(missing) > 0 {
		note += "; not in this cluster: " + strings.Join(missing, ", ")
	}
	if now.Deleted != nil {
		note += "; was deleted on " + now.Deleted.Format(time.DateOnly)
	} else if placed && !w.Pin { // the cluster placed replicas, but no longer has their placement
		w.Pin, note = true, note+"; will be pinned, so that all its replicas stay"
	}
	if downloadable {
		note += "; will be downloaded"
	} else if !p.held[w.Digest] {
		note += "; will be downloaded once the registry serves this version again: if it is private or has changed, " + pull
	}
	return api.RestoreAdd, note
}

// machines returns the members that have the id, or else the name, of the backup's machines. missing has the names of the rest.
func (p planner) machines(ids []cluster.NodeID) (found []cluster.NodeID, missing []string) {
	for _, id := range ids {
		name := p.backup.Machines[id]
		if _, ok := p.state.Members[id]; ok {
			found = append(found, id)
		} else if m, err := p.state.Member(name); err == nil && strings.EqualFold(m.Name, name) {
			found = append(found, m.ID)
		} else {
			missing = append(missing, name)
		}
	}
	slices.Sort(found)
	return slices.Compact(found), missing
}

// settings describes where a model should be, such as "replicas: 2, only on attic studio, pinned".
func (p planner) settings(w cluster.Desired) string {
	text := "replicas: " + w.Replicas.String()
	add := func(is bool, words string, ids ...cluster.NodeID) {
		if is {
			text += ", " + words
		}
		for _, id := range ids {
			text += " " + p.state.Members[id].Name
		}
	}
	add(len(w.Nodes) > 0, "only on", w.Nodes...)
	add(len(w.Also) > 0, "always on", w.Also...)
	for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
		text += fmt.Sprintf(", label %q", key+"="+w.Labels[key])
	}
	add(w.Pin, "pinned")
	add(w.Preload, "preloaded")
	add(w.Split, "split across several nodes")
	return text
}
