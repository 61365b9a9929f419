package engine

import (
	"encoding/json"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// NameFiles renames the models that the node has put into an engine's Folder: the engine lists them by file name, but the cluster knows
// them by model name. A file without a model name is still being transferred, and is left out.
func NameFiles(state *cluster.EngineState, files map[string]cluster.Model) {
	var held []cluster.Model
	for _, m := range state.Models {
		of, ours := files[m.Name]
		switch {
		case ours && of.Name == "":
			continue
		case ours:
			of.Called, of.V1 = m.Name, withID(m.V1, of.Name)
			of.Thinks, of.Tools, of.Vision, of.Embeds, of.Slots = m.Thinks, m.Tools, m.Vision, m.Embeds, m.Slots // only the engine knows
			of.OwnSeed = m.OwnSeed
			m = of
		}
		held = append(held, m)
	}
	var loaded []cluster.Loaded
	for _, l := range state.Loaded {
		of, ours := files[l.Name]
		switch {
		case ours && of.Name == "":
			continue
		case ours:
			l.Name = of.Name
		}
		loaded = append(loaded, l)
	}
	state.Models, state.Loaded = slices.Clip(held), slices.Clip(loaded)
}

// withID returns an element of /v1/models with another id.
func withID(element json.RawMessage, id string) json.RawMessage {
	had := gjson.GetBytes(element, "id")
	name, err := json.Marshal(id)
	if err != nil || had.Index == 0 {
		return element
	}
	return slices.Concat(element[:had.Index], name, element[had.Index+len(had.Raw):])
}
