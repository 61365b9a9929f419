package plan

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// Describe says what a step does, such as "copy llama3 to tower".
func (s Step) Describe(on string) string {
	models := strings.ReplaceAll(strings.Join(s.Remedy.Models, ", ")+",", ":latest,", ",")
	if models = strings.TrimSuffix(models, ","); models == "" {
		models = "the models"
	}
	text := map[placement.Kind]string{
		placement.Fetch: "copy {model} to {on}", placement.Remove: "remove the copy of {model} on {on}", placement.Load: "load {model} on {on}",
	}[s.Kind]
	if s.Kind == Treat {
		text = map[cluster.RemedyKind]string{
			cluster.FreeMemory: "unload unused models on {on}", cluster.ReloadModel: "load {models} again on {on}", cluster.CheckModel: "check the files of {models} on {on}",
			cluster.Rest: "keep new prompts away from {on} for a while", cluster.RestartEngine: "restart the engine of {on}",
		}[s.Remedy.Kind]
	}
	return strings.NewReplacer("{models}", models, "{model}", s.Name, "{on}", on).Replace(text)
}
