package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"hash/crc32"
	"math"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// showTime is how long one probe may ask an Ollama about its models. Later probes ask about the rest.
const showTime = time.Second

// showRetryAfter is how long a failure of /api/show is cached. A damaged model fails each time, and must not slow down every probe.
const showRetryAfter = time.Minute

// showDetails is what /api/show adds to a cluster.Model.
type showDetails struct {
	ownSeed    bool               // the Modelfile sets a seed, or may do so
	ownText    int                // bytes of the Modelfile's system prompt and messages
	ownContext int                // the Modelfile's num_ctx
	ownBatch   int                // the Modelfile's num_batch
	ownLayers  bool               // the Modelfile sets num_gpu
	ownOptions uint64             // checksum of the Modelfile's other settings for which Ollama reloads the weights
	ownLoading string             // see cluster.Model.OwnLoading
	context    int                // default context length, if the Modelfile determines it
	blob       string             // beginning of the digest of the weights
	file       string             // path of the weights
	requires   string             // oldest version of Ollama that runs the model
	footprint  *cluster.Footprint // the memory that the model needs, and its greatest context length
	hasExperts bool
	reranker   rerank.Traits
	retryAt    time.Time // set if the engine has failed to show the model
}

// isRetryDue reports whether the engine has failed to show the model, and may be asked again.
func (d showDetails) isRetryDue() bool {
	return !d.retryAt.IsZero() && time.Now().After(d.retryAt)
}

// hasShowToRetry reports whether a retry is due for one of the listed models.
func (e *Engine) hasShowToRetry() bool {
	return slices.ContainsFunc(e.Status().Models, func(m cluster.Model) bool { return e.showCache[m.Digest].isRetryDue() })
}

// addShowDetails completes an Ollama's models from /api/show, and reports whether it knows all of them. It asks once for each digest.
func (e *Engine) addShowDetails(ctx context.Context, models []cluster.Model, loaded []cluster.Loaded) (complete bool) {
	// A probe that misses its deadline is discarded, so this step takes at most half of the remaining time.
	limit := showTime
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	nextCache := map[string]showDetails{}
	complete = true
	for i := range models {
		// For a remote model, Ollama would pass the request on to its cloud.
		m := &models[i]
		if m.RemoteHost() != "" {
			continue
		}

		details, known := e.showCache[m.Digest]
		if !known || details.isRetryDue() {
			details, known = e.showModel(ctx, m.Name)
		}
		if known {
			nextCache[m.Digest] = details
		} else {
			complete = false
		}

		m.OwnSeed = details.ownSeed || !known
		m.Context = details.context
		m.Footprint = details.footprint
		m.Blob = details.blob
		m.OwnText = details.ownText
		m.OwnContext = details.ownContext
		m.OwnBatch = details.ownBatch
		m.OwnGPULayers = details.ownLayers
		m.OwnOptions = details.ownOptions
		m.OwnLoading = details.ownLoading
		m.HasExperts = details.hasExperts
		m.Requires = details.requires
		m.Reranker = string(details.reranker.Method(m.Name))
	}

	// The old version of a changed model may still be loaded, so its details stay in the cache.
	for _, l := range loaded {
		if details, known := e.showCache[l.Digest]; known {
			nextCache[l.Digest] = details
		}
	}
	e.showCache = nextCache
	e.addBlobs(loaded)
	return complete
}

// addBlobs fills in from the cache which weights each loaded model has.
func (e *Engine) addBlobs(loaded []cluster.Loaded) {
	for i, l := range loaded {
		loaded[i].Blob = e.showCache[l.Digest].blob
	}
}

var (
	seedParameter    = regexp.MustCompile(`(?m)^seed +(\S+)`)
	contextParameter = regexp.MustCompile(`(?m)^num_ctx +(\S+)`)
	batchParameter   = regexp.MustCompile(`(?m)^num_batch +(\d\S*)`)
	layersParameter  = regexp.MustCompile(`(?m)^num_gpu +\d`) // -1 leaves the choice to llama.cpp
	runnerParameter  = regexp.MustCompile(`(?m)^(num_batch|num_gpu|main_gpu|use_mmap|num_thread|draft_num_predict) .*`)
	loadingParameter = regexp.MustCompile(`(?m)^(num_gpu|main_gpu|use_mmap|num_thread) +(-?\d+|true|false)\r?$`)
	draftOffLine     = regexp.MustCompile(`(?m)^draft_num_predict +0\r?$`)
	draftLine        = regexp.MustCompile(`(?m)^DRAFT .*sha256-[0-9a-f]{64}\r?$`)
	// fileLine matches the files in a Modelfile. The first one has the weights.
	fileLine = regexp.MustCompile(`(?m)^(?:FROM|ADAPTER|DRAFT) (.*sha256-([0-9a-f]{12})[0-9a-f]{52})\r?$`)
)

// showModel asks an Ollama about a model. It returns false if a later probe should try again. A refusal is final, and the model is then
// assumed to have a seed, so that the node does not override one.
func (e *Engine) showModel(ctx context.Context, model string) (m showDetails, known bool) {
	if ctx.Err() != nil {
		return m, false
	}

	// A map of strings always marshals.
	body, _ := json.Marshal(map[string]string{"model": model})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine/api/show", bytes.NewReader(body))
	if err != nil {
		return m, false
	}
	resp, err := e.send(r)
	if err != nil {
		return m, false
	}
	defer resp.Body.Close()

	shown, err := bounded.ReadAll(resp.Body, maxShowResponse)
	if resp.StatusCode >= http.StatusInternalServerError {
		return showDetails{ownSeed: true, retryAt: time.Now().Add(showRetryAfter)}, true
	}
	if err != nil || resp.StatusCode != http.StatusOK {
		return showDetails{ownSeed: true}, ctx.Err() == nil
	}
	return parseShowResponse(shown), true
}

// parseShowResponse reads the body of a response to /api/show.
func parseShowResponse(body []byte) showDetails {
	m := showDetails{
		footprint:  footprintOf(body),
		hasExperts: gjson.GetBytes(body, `model_info.*\.expert_count`).Int() > 1,
		reranker:   rerank.TraitsOf(gjson.GetBytes(body, "model_info")),
		requires:   cluster.ParseRequires(gjson.GetBytes(body, "requires").Str),
		ownText:    len(gjson.GetBytes(body, "system").Str) + len(gjson.GetBytes(body, "messages").Raw),
	}

	parameters := gjson.GetBytes(body, "parameters").Str
	seed := seedParameter.FindStringSubmatch(parameters)
	m.ownSeed = seed != nil && seed[1] != "-1"
	if numCtx := contextParameter.FindStringSubmatch(parameters); numCtx != nil {
		m.ownContext = int(min(gjson.Parse(numCtx[1]).Num, maxContext))
	}
	if numBatch := batchParameter.FindStringSubmatch(parameters); numBatch != nil {
		m.ownBatch = int(min(gjson.Parse(numBatch[1]).Num, maxContext))
	}
	m.ownLayers = layersParameter.MatchString(parameters)
	for _, option := range loadingParameter.FindAllStringSubmatch(parameters, -1) {
		m.ownLoading += `,"` + option[1] + `":` + option[2]
	}

	// Ollama raises a smaller num_ctx for some models, so such a value does not tell the real context length.
	const minReliableContext = 2048
	if m.ownContext >= minReliableContext && m.footprint != nil {
		m.context = min(m.ownContext, m.footprint.Context)
	}

	// The files after the weights, such as adapters, cause a reload just as these parameters do.
	options := runnerParameter.FindAllString(parameters, -1)
	for _, file := range fileLine.FindAllStringSubmatch(gjson.GetBytes(body, "modelfile").Str, -1) {
		if m.blob == "" {
			m.file = file[1]
			m.blob = file[2]
		} else {
			options = append(options, file[2])
		}
	}

	// The checksums are added up, so that their order does not matter.
	for _, option := range options {
		m.ownOptions += uint64(crc32.ChecksumIEEE([]byte(option)))
	}
	return m
}

// mayHaveSeed reports whether a llama-server with these /props may have been started with a seed. That is assumed if there are no /props,
// as for a model that is not loaded.
func mayHaveSeed(props gjson.Result) bool {
	if !props.Exists() {
		return true
	}

	// A random seed is written as -1, or as its unsigned equivalent.
	const randomSeed = math.MaxUint32
	seed := props.Get("default_generation_settings.params.seed")
	return seed.Exists() && uint32(seed.Int()) != randomSeed
}

// footprintOf reads from a response to /api/show how much memory the model needs.
func footprintOf(body []byte) *cluster.Footprint {
	shown := gguf.Shown{
		Info:          gjson.GetBytes(body, "model_info"),
		DraftTokens:   gguf.UsualDraftTokens,
		HasDraftModel: draftLine.MatchString(gjson.GetBytes(body, "modelfile").Str),
	}
	if draftOffLine.MatchString(gjson.GetBytes(body, "parameters").Str) {
		shown.DraftTokens = 0
	}
	return gguf.OfInfo(shown)
}
