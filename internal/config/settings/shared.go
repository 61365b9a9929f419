package settings

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Notify says that the cluster's values may have changed. It never blocks.
func (s *Settings) Notify() {
	periodic.Wake(s.notified)
}

// FollowCluster calls Sync after each Notify, until ctx ends.
func (s *Settings) FollowCluster(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.notified:
			s.Sync()
		}
	}
}

// Sync puts the cluster's values into effect.
func (s *Settings) Sync() {
	s.reloading.Lock()
	defer s.reloading.Unlock()

	shared := s.deps.Shared()
	if !slices.Equal(shared, s.shared) {
		s.shared = shared
		s.update("applied the cluster's settings")
	}
}

// Name checks the name of a setting, and returns the name under which to store it. Names of models and nodes have several spellings,
// so it returns the existing spelling if the setting is already among all.
func Name(all cluster.Settings, s cluster.Setting) (string, error) {
	// This comes first, so that a retired setting can be unset.
	if all.Has(s) {
		return s.Name, nil
	}
	info, key, err := config.FindShared(s)
	if err != nil {
		return "", err
	}

	for _, old := range all {
		// The error is ignored, because an unknown setting matches nothing.
		oldInfo, oldKey, _ := config.FindShared(old)
		if oldInfo == info && info.SameEntry(key, oldKey) {
			return old.Name, nil
		}
	}
	return s.Name, nil
}

// Describe returns the settings that a cluster can keep, its values, the conflicts among the nodes that have reported, and the
// values that have no effect.
func Describe(state *cluster.State, v *cluster.View, reports []Report) api.ClusterConfig {
	all := api.ClusterConfig{Values: []api.SettingValue{}, Conflicts: conflicts(state.Settings, reports)}
	all.Conflicts = append(all.Conflicts, ineffective(state.Settings, v, reports)...)

	for _, s := range config.AllShared() {
		all.Settings = append(all.Settings, api.SettingInfo{
			Name:        s.Path,
			Description: s.Description,
			Default:     s.Default,
			Entries:     s.IsMap,
			PerNode:     s.PerNode,
			Secret:      cluster.Setting{Name: s.Path}.Secret(),
		})
	}

	for _, s := range state.Settings {
		if s.Secret() && s.Value != "" {
			s.Value = "(hidden)"
		}
		all.Values = append(all.Values, api.SettingValue{Name: s.Name, Node: state.Members[s.Node].Name, Value: s.Value})
	}
	return all
}
