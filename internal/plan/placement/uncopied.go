package placement

import "slices"

// UnderReplicated returns the models that need another replica, although the leader is not making one. Usually there are none.
func UnderReplicated(cfg Config, in Input) (models []string) {
	for _, a := range Plan(cfg, in) {
		if a.Repairs() && !slices.Contains(models, a.Name) {
			models = append(models, a.Name)
		}
	}
	return models
}
