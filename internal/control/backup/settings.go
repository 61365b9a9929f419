package backup

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// addSettings adds the cluster's settings to a backup, without the secret ones.
func addSettings(b *api.Backup, s *cluster.State) {
	b.Settings = s.Settings.Without(cluster.Setting.Secret)
	for _, setting := range b.Settings {
		b.Format = format
		if setting.Node != "" {
			b.Machines[setting.Node] = s.Members[setting.Node].Name
		}
	}
}

// clusterSettings returns the backup's settings that the cluster lacks, and says what happens to each one.
func (p planner) clusterSettings() (add cluster.Settings, result []api.RestoredItem) {
	for _, s := range p.backup.Settings {
		item := api.RestoredItem{Name: s.Name, Action: api.RestoreKeep}
		if s.Node != "" {
			item.Name += " on " + p.backup.Machines[s.Node]
			found, _ := p.machines([]cluster.NodeID{s.Node})
			if len(found) == 0 {
				item.Action, item.Note = api.RestoreSkip, "add a node of that name and restore again"
				result = append(result, item)
				continue
			}
			s.Node = found[0]
		}
		if !p.state.Settings.Has(s) {
			add, item.Action, item.Note = append(add, s), api.RestoreAdd, s.Value
		} else if !slices.Contains(p.state.Settings, s) {
			item.Note = "has another value now; in the backup: " + s.Value
		}
		result = append(result, item)
	}
	return add, result
}
