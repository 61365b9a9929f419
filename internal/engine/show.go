package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"hash/crc32"
	"math"
	"net/http"
	"regexp"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
)

// showTime is how long one probe may ask an Ollama about its models. Later probes ask about the rest.
const showTime = time.Second

// shownModel is what /api/show adds to a cluster.Model.
type shownModel struct {
	ownSeed    bool
	ownText    int
	ownContext int
	ownOptions uint64
	context    int
	blob       string
	requires   string
	footprint  *cluster.Footprint
}

// addShown completes an Ollama's models from /api/show, and reports whether it knows all of them. It asks once for each digest.
func (e *Engine) addShown(ctx context.Context, models []cluster.Model, loaded []cluster.Loaded) (complete bool) {
	limit := showTime
	if at, limited := ctx.Deadline(); limited {
		limit = min(limit, time.Until(at)/2) // a probe that misses its deadline is discarded
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	all, complete := map[string]shownModel{}, true
	for i, m := range models {
		if m.RemoteHost() != "" {
			continue // Ollama would ask its cloud
		}
		shown, known := e.showCache[m.Digest]
		if !known {
			shown, known = e.showModel(ctx, m.Name)
		}
		if known {
			all[m.Digest] = shown
		}
		models[i].OwnSeed = shown.ownSeed || !known
		models[i].Context, models[i].Footprint = shown.context, shown.footprint
		models[i].Blob, models[i].OwnText = shown.blob, shown.ownText
		models[i].OwnContext, models[i].OwnOptions = shown.ownContext, shown.ownOptions
		models[i].Requires = shown.requires
		complete = complete && known
	}
	for _, l := range loaded { // a runner outlives a change of its model
		if shown, known := e.showCache[l.Digest]; known {
			all[l.Digest] = shown
		}
	}
	e.showCache = all
	e.addBlobs(loaded)
	return complete
}

func (e *Engine) addBlobs(loaded []cluster.Loaded) {
	for i, l := range loaded {
		loaded[i].Blob = e.showCache[l.Digest].blob
	}
}

var (
	seedParameter    = regexp.MustCompile(`(?m)^seed +(\S+)`)
	contextParameter = regexp.MustCompile(`(?m)^num_ctx +(\S+)`)
	runnerParameter  = regexp.MustCompile(`(?m)^(num_batch|num_gpu|main_gpu|use_mmap|num_thread|draft_num_predict) .*`)
	// fileLine matches the files in a Modelfile. The first one has the weights.
	fileLine = regexp.MustCompile(`(?m)^(?:FROM|ADAPTER|DRAFT) .*sha256-([0-9a-f]{12})[0-9a-f]{52}\r?$`)
)

// showModel asks an Ollama about a model. If it refuses, the model may have a seed.
func (e *Engine) showModel(ctx context.Context, model string) (m shownModel, known bool) {
	if ctx.Err() != nil {
		return m, false
	}
	body, _ := json.Marshal(map[string]string{"model": model}) // strings always marshal
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine/api/show", bytes.NewReader(body))
	if err != nil {
		return m, false
	}
	resp, err := e.send(r)
	if err != nil {
		return m, false
	}
	defer resp.Body.Close()
	shown, err := bounded.ReadAll(resp.Body, maxShown)
	if err != nil || resp.StatusCode != http.StatusOK {
		return shownModel{ownSeed: true}, ctx.Err() == nil
	}
	return readShown(shown), true
}

func readShown(body []byte) shownModel {
	const leastKept = 2048 // Ollama raises a smaller num_ctx for some models
	parameters := gjson.GetBytes(body, "parameters").Str
	seed, numCtx := seedParameter.FindStringSubmatch(parameters), contextParameter.FindStringSubmatch(parameters)
	m := shownModel{ownSeed: seed != nil && seed[1] != "-1", footprint: gguf.OfInfo(gjson.GetBytes(body, "model_info"))}
	if numCtx != nil {
		m.ownContext = int(min(gjson.Parse(numCtx[1]).Num, maxContext))
	}
	if m.ownContext >= leastKept && m.footprint != nil {
		m.context = min(m.ownContext, m.footprint.Context)
	}
	m.requires = cluster.ParseRequires(gjson.GetBytes(body, "requires").Str)
	m.ownText = len(gjson.GetBytes(body, "system").Str) + len(gjson.GetBytes(body, "messages").Raw)

	options := runnerParameter.FindAllString(parameters, -1)
	for _, file := range fileLine.FindAllStringSubmatch(gjson.GetBytes(body, "modelfile").Str, -1) {
		if m.blob == "" {
			m.blob = file[1]
		} else {
			options = append(options, file[1])
		}
	}
	for _, option := range options {
		m.ownOptions += uint64(crc32.ChecksumIEEE([]byte(option))) // a sum does not depend on the order
	}
	return m
}

// mayHaveSeed reports whether a llama-server with these /props was started with a seed. A router has none for an unloaded model.
func mayHaveSeed(props gjson.Result) bool {
	const random = math.MaxUint32 // -1
	seed := props.Get("default_generation_settings.params.seed")
	return !props.Exists() || (seed.Exists() && uint32(seed.Int()) != random)
}
