package dialect

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/rawjson"
)

// turnedOff has the values with which samplers do nothing. A form without such a sampler need not refuse them.
var turnedOff = map[string]float64{
	"frequency_penalty": 0, "presence_penalty": 0, "repeat_penalty": 1, "min_p": 0, "typical_p": 1, "mirostat": 0, "top_k": 0,
}

// take removes a setting and returns its value, nil if the client has not given it.
func (p *prompt) take(name string) rawjson.Value {
	at := slices.IndexFunc(p.settings, func(s setting) bool { return s.name == name })
	if at < 0 {
		return nil
	}
	value := p.settings[at].value
	p.settings = slices.Delete(p.settings, at, at+1)
	return value
}

// move takes settings, and adds them to an object under their own names.
func (p *prompt) move(to tree, names ...string) {
	for _, name := range names {
		to[name] = p.take(name)
	}
}

// refuseSettings refuses the settings that a form has not taken.
func (p *prompt) refuseSettings() {
	for _, s := range p.settings {
		value, _ := s.value.Number()
		if off, has := turnedOff[s.name]; has && value == off || s.name == "seed" && p.seeded {
			continue
		}
		p.cannotSay(s.field)
	}
}

// writeOpenAISettings adds all settings to a request for completions or chat completions. OpenAI itself has only some of them, and
// refuses the others by name. llama-server and vLLM have different names for one.
func (p *prompt) writeOpenAISettings(request tree) {
	for _, s := range p.settings {
		request[s.name] = s.value
		if s.name == "repeat_penalty" {
			request["repetition_penalty"] = s.value
		}
	}
	if p.stream {
		request["stream_options"] = tree{"include_usage": true}
	}
}
