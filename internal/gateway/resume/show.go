package resume

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ReadShow reads an Ollama's response of /api/show. If verbose is true, the response lacks the model's vocabulary, and must be
// requested again with "verbose": true. That can take megabytes.
func ReadShow(response []byte) (f Facts, verbose bool, err error) {
	show := gjson.ParseBytes(response)
	if !gjson.ValidBytes(response) || !show.Get("model_info").IsObject() {
		return Facts{}, false, errors.New("read model details: not a valid /api/show response")
	}
	commands := commandsOf(show.Get("modelfile").Str)
	f = Facts{
		Continues: cluster.ByRendering,
		Renderer:  cmp.Or(show.Get("renderer").Str, commands["RENDERER"]), // Ollama 0.33 leaves the fields empty
		Parser:    cmp.Or(show.Get("parser").Str, commands["PARSER"]),
	}
	// A renderer takes precedence over the template.
	f.Jinja = f.Renderer == "" && strings.Contains(show.Get("template").Str, "{%")
	f.Thinks = slices.ContainsFunc(show.Get("capabilities").Array(), func(c gjson.Result) bool { return c.Str == "thinking" })
	if family := show.Get("details.family").Str; f.Parser == "" && (family == "gptoss" || family == "gpt-oss") {
		f.Parser = "harmony" // older models do not name it
	}
	if f.Renderer != "" && f.Parser != "harmony" {
		f.Thinking = strings.Clone(show.Get("thinking").Raw) // the response is long
	}
	for line := range strings.Lines(show.Get("parameters").Str) {
		if words := strings.Fields(line); len(words) == 2 && words[0] == "num_predict" {
			f.NumPredict, _ = strconv.Atoi(words[1]) // anything but a number is no limit
		}
	}
	info := func(key string) gjson.Result { return show.Get("model_info").Get("tokenizer\\.ggml\\." + key) }
	pre, model := info("pre").Str, info("model").Str
	if f.Renderer != "" && (info("add_bos_token").Bool() || pre == "lfm2" || pre == "gemma4" || model == "gemma4") {
		tokens := info("tokens")
		f.BOS = tokens.Get(strconv.FormatInt(info("bos_token_id").Int(), 10)).Str
		verbose = !tokens.IsArray() || len(tokens.Raw) < len(`["",""]`)
	}
	return f, verbose, nil
}

// commandsOf returns the commands of a Modelfile that take one line. It skips the lines of quoted texts.
func commandsOf(modelfile string) map[string]string {
	commands, quote := map[string]string{}, ""
	for line := range strings.Lines(modelfile) {
		line = strings.TrimRight(line, "\r\n")
		if quote != "" {
			if strings.HasSuffix(line, quote) {
				quote = ""
			}
			continue
		}
		name, text, _ := strings.Cut(line, " ")
		if name == "MESSAGE" {
			_, text, _ = strings.Cut(text, " ")
		}
		for _, mark := range []string{`"""`, `"`} {
			if rest, ok := strings.CutPrefix(text, mark); ok {
				if !strings.HasSuffix(rest, mark) {
					quote = mark
				}
				break
			}
		}
		if quote == "" {
			commands[name] = text
		}
	}
	return commands
}
