package settings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
)

// naming is the part of a Report's configuration that names models and nodes.
type naming struct {
	Schedule struct {
		Policy  string              `json:"policy"`
		Weights map[string]float64  `json:"weights"`
		Aliases map[string][]string `json:"aliases"`
	} `json:"schedule"`
}

// warnings collects warnings about settings. Each one is listed once, however many nodes have the setting.
type warnings map[api.SettingConflict]bool

func (w warnings) add(name, what, remedy string) {
	w[api.SettingConflict{Name: name, What: name + " " + what, Remedy: remedy}] = true
}

// ineffective finds the values of the cluster and of the nodes' files that do not do what they seem to. They are no errors, because
// a model may be pulled later, and a node may join.
func ineffective(shared cluster.Settings, v *cluster.View, reports []Report) []api.SettingConflict {
	found := warnings{}
	for _, s := range shared {
		if why := config.WhyRetired(s.Name); why != "" {
			remedy := "Remove the stored value with `ollamamax config unset " + s.Name + "`"
			found[api.SettingConflict{Name: s.Name, What: why, Remedy: remedy}] = true
			continue
		}

		// Such a value is refused today, but an earlier version may have stored it.
		if err := config.CheckMeaning(s); err != nil {
			const remedy = "Correct it with `ollamamax config set NAME VALUE`"
			found[api.SettingConflict{Name: s.Name, What: err.Error(), Remedy: remedy}] = true
		}
		if _, err := strconv.Atoi(s.Value); err == nil && s.Name == "models.repair_after" {
			found.add(s.Name, "has no unit, so it means "+s.Value+" seconds", "Write "+s.Value+"m for minutes, or "+s.Value+"s")
		}
		if period := config.DailyAfterDays(s); period != "" {
			found.add(s.Name, "has "+period+" without days, so that period applies every day",
				"Write its days before it, or Mon-Sun for all")
		}
	}

	for _, r := range reports {
		// What another version encodes differently stays empty, and so is not checked.
		var settings naming
		_ = json.Unmarshal(r.Config, &settings)
		found.addRouting(v, settings)
		found.addModels(v, settings)
	}

	return slices.SortedFunc(maps.Keys(found), func(a, b api.SettingConflict) int { return cmp.Compare(a.What, b.What) })
}

// addRouting warns of an outdated routing policy, and of weights that are not used.
func (w warnings) addRouting(v *cluster.View, settings naming) {
	policy := cmp.Or(settings.Schedule.Policy, "soonest")
	if policy != "soonest" && policy != "weighted" {
		w.add("schedule.policy", fmt.Sprintf("has no effect, because %s now means soonest", policy), "Use soonest or weighted")
	}

	for node := range settings.Schedule.Weights {
		name := "schedule.weights." + node
		// Find also accepts a node's id, but a weight applies only to a name.
		if n := v.Find(node); n == nil || string(n.ID) == node {
			w.add(name, "has no effect, because no node is named "+node, "Check the name with `ollamamax nodes`")
		}
		if policy != "weighted" {
			w.add(name, "has no effect, because schedule.policy is not weighted", "Run `ollamamax config set schedule.policy weighted`")
		}
	}
}

// addModels warns of aliases that a model hides, and of those that name a model which no node has.
func (w warnings) addModels(v *cluster.View, settings naming) {
	const checkName = "Check the name with `ollamamax models`, or pull the model"
	for alias, models := range settings.Schedule.Aliases {
		name := "schedule.aliases." + alias
		if len(v.Holders(alias)) > 0 {
			w.add(name, "has no effect, because a model has that name", "Choose another name for the alias, or delete that model")
		}
		for _, model := range models {
			elsewhere := cluster.CloudModel(model) || len(v.InFallbacks(cluster.CanonicalModel(model))) > 0
			if len(v.Holders(model)) == 0 && !elsewhere {
				w.add(name, "names the model "+model+", which no node has", checkName)
			}
		}
	}
}
