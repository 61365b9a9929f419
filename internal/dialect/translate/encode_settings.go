package translate

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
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

// refuseSettings refuses the settings that are left over after the encoder has taken those that its API format supports.
func (p *prompt) refuseSettings() {
	for _, s := range p.settings {
		if s.isOff() || (s.name == "seed" && p.seeded) {
			continue
		}
		p.cannotSay(s.field)
	}
}

// specified are the settings of OpenAI's specification. All others are extensions.
var specified = nameSet("temperature top_p frequency_penalty presence_penalty seed stop logprobs top_logprobs")

// writeOpenAISettings adds the settings to a request for completions or chat completions, and drops those that the engine lacks.
func (p *prompt) writeOpenAISettings(request tree) {
	p.writeLimit(request)
	for _, s := range p.settings {
		names := p.namesOf(s)
		for _, name := range names {
			request[name] = p.valueOf(s)
		}
		p.negotiable = append(p.negotiable, names...)
		if len(names) == 0 && !s.isOff() {
			p.drop(s.clientsName())
		}
	}
	if p.stream {
		request["stream_options"] = tree{"include_usage": true}
	}
}

// namesOf returns the names under which the engine is to get a setting.
func (p *prompt) namesOf(s setting) []string {
	names, profile := []string{s.name}, p.to.Profile
	if s.name == "repeat_penalty" {
		names = append(names, "repetition_penalty")
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !specified[name] && !profile.Adds(compat.Feature(name)) })
	if len(names) == 0 && profile.Adds(compat.AnySampler) && !s.isOff() {
		names = []string{s.clientsName()}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !p.to.takes(name) })
}

// valueOf returns a setting's value as the engine takes it. Ollama accepts any number for top_k, and turns it off below 1.
func (p *prompt) valueOf(s setting) any {
	k, _ := s.value.Number()
	switch {
	case s.name != "top_k":
		return s.value
	case k < 1 && p.to.Profile.Lacks(compat.TopKZero):
		return -1
	}
	return int(max(0, min(k, 1<<30)))
}

// isOff reports whether the setting is a sampler with the value that turns it off.
func (s setting) isOff() bool {
	value, _ := s.value.Number()
	off, has := turnedOff[s.name]
	return (has && value == off) || (s.name == "top_k" && value < 1)
}

// clientsName returns the setting's field without the objects around it.
func (s setting) clientsName() string { return s.field[strings.LastIndexByte(s.field, '.')+1:] }
