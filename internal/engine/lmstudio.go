package engine

import (
	"context"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// lmStudioList is LM Studio's own list of models, since its version 0.4.
const lmStudioList = "/api/v1/models"

var lmStudioKind = &kind{
	id: cluster.OpenAI, product: "LM Studio", usualURL: "http://127.0.0.1:1234", reuse: reuseTLS,
	can:       cluster.Abilities{Continues: cluster.ByRepeating, Profile: lmStudioProfile},
	recognize: (*Engine).isLMStudio,
	amend:     (*Engine).amendLMStudio,
}

func (e *Engine) isLMStudio(ctx context.Context, list listing) (bool, error) {
	if len(list.models) > 0 {
		return list.ownedBy("organization_owner"), nil
	}
	own, err := e.getOptional(ctx, lmStudioList)
	return own.Get("models").IsArray(), err
}

// amendLMStudio says which models are loaded. /v1/models has all downloaded ones, and each loaded instance under a name of its own.
func (e *Engine) amendLMStudio(ctx context.Context, models []listedModel) error {
	own, err := e.getOptional(ctx, lmStudioList)
	about, instances := map[string]gjson.Result{}, map[string]gjson.Result{}
	for _, m := range own.Get("models").Array() {
		about[m.Get("key").Str] = m
		for _, variant := range m.Get("variants").Array() {
			about[variant.Str] = m
		}
		for _, instance := range m.Get("loaded_instances").Array() {
			id := instance.Get("id").Str
			about[id], instances[id] = m, instance.Get("config")
		}
	}
	for i := range models {
		m := &models[i]
		told, known := about[m.id]
		if !known {
			continue
		}
		config, loaded := instances[m.id]
		can := told.Get("capabilities")
		reasoning := can.Get("reasoning.default").Str
		m.loaded, m.size = loaded, told.Get("size_bytes").Int()
		m.context, m.slots = int(config.Get("context_length").Int()), int(config.Get("parallel").Int())
		m.tools, m.vision = can.Get("trained_for_tool_use").Bool(), can.Get("vision").Bool()
		m.thinks, m.embeds = reasoning != "" && reasoning != "off", told.Get("type").Str == "embedding"
	}
	return err
}
