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
func ReadShow(response []byte) (facts Facts, verbose bool, err error) {
	show := gjson.ParseBytes(response)
	if !gjson.ValidBytes(response) || !show.Get("model_info").IsObject() {
		return Facts{}, false, errors.New("read model details: not a valid /api/show response")
	}

	// Ollama leaves the fields for the renderer and the parser empty, but names both in the Modelfile.
	commands := commandsOf(show.Get("modelfile").Str)
	facts = Facts{
		Continues: cluster.ByRendering,
		Renderer:  cmp.Or(show.Get("renderer").Str, commands["RENDERER"]),
		Parser:    cmp.Or(show.Get("parser").Str, commands["PARSER"]),
	}
	// A renderer takes precedence over the template.
	facts.Jinja = facts.Renderer == "" && strings.Contains(show.Get("template").Str, "{%")
	facts.Thinks = slices.ContainsFunc(show.Get("capabilities").Array(), func(c gjson.Result) bool { return c.Str == "thinking" })

	// Older gpt-oss models do not name their parser.
	family := show.Get("details.family").Str
	if facts.Parser == "" && (family == "gptoss" || family == "gpt-oss") {
		facts.Parser = "harmony"
	}
	if facts.Renderer != "" && facts.Parser != "harmony" {
		// A substring would keep the whole long response in memory.
		facts.Thinking = strings.Clone(show.Get("thinking").Raw)
	}

	for line := range strings.Lines(show.Get("parameters").Str) {
		if words := strings.Fields(line); len(words) == 2 && words[0] == "num_predict" {
			// Anything but a number gives 0, which means no limit.
			facts.NumPredict, _ = strconv.Atoi(words[1])
		}
	}

	if facts.Renderer != "" {
		facts.BOS, verbose = readBOS(show.Get("model_info"))
	}
	return facts, verbose, nil
}

// readBOS returns the token that the model's tokenizer puts at the beginning of each prompt, or "" if it adds none. needsVocabulary is
// true if it adds one, but modelInfo lacks the vocabulary in which to look it up.
func readBOS(modelInfo gjson.Result) (bos string, needsVocabulary bool) {
	tokenizer := func(key string) gjson.Result { return modelInfo.Get("tokenizer\\.ggml\\." + key) }
	preTokenizer := tokenizer("pre").Str
	alwaysAddsBOS := preTokenizer == "lfm2" || preTokenizer == "gemma4" || tokenizer("model").Str == "gemma4"
	if !tokenizer("add_bos_token").Bool() && !alwaysAddsBOS {
		return "", false
	}

	const shortestVocabulary = `["",""]`
	vocabulary := tokenizer("tokens")
	index := strconv.FormatInt(tokenizer("bos_token_id").Int(), 10)
	needsVocabulary = !vocabulary.IsArray() || len(vocabulary.Raw) < len(shortestVocabulary)
	return vocabulary.Get(index).Str, needsVocabulary
}

// commandsOf returns the commands of a Modelfile that take one line. It skips quoted texts that span several lines.
func commandsOf(modelfile string) map[string]string {
	commands := map[string]string{}
	quote := ""
	for line := range strings.Lines(modelfile) {
		line = strings.TrimRight(line, "\r\n")
		if quote != "" {
			if strings.HasSuffix(line, quote) {
				quote = ""
			}
			continue
		}

		name, text, _ := strings.Cut(line, " ")
		// A message has its role before its text.
		if name == "MESSAGE" {
			_, text, _ = strings.Cut(text, " ")
		}

		quote = unclosedQuote(text)
		if quote == "" {
			commands[name] = text
		}
	}
	return commands
}

// unclosedQuote returns the quotation mark that a text begins with, if the text does not end with it too. Otherwise it returns "".
func unclosedQuote(text string) string {
	for _, quote := range []string{`"""`, `"`} {
		if rest, ok := strings.CutPrefix(text, quote); ok {
			if strings.HasSuffix(rest, quote) {
				return ""
			}
			return quote
		}
	}
	return ""
}
