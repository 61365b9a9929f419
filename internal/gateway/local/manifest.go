package local

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	ollama "github.com/ollama/ollama/types/model"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// A request on /v1 cannot ask for a window, but its model can have one. So the node uploads the model's manifest with num_ctx as a
// blob, and calls the model by that blob's digest. Ollama does not list such a model, runs it in the process of the real one, and
// prunes the blob at a later start. So the request can stay on /v1, and Ollama treats a long prompt just as it does a short one.

const (
	maxDetailsBytes = 16 << 20 // bytes of /api/show
	maxManifests    = 64       // for one model
	digestPrefix    = "sha256-"
)

// modelDetails is what /api/show says of a model.
type modelDetails struct {
	native.Model
	parameters []string // sorted, and without num_ctx
	numCtx     int

	firstToken      string // see resume.Facts.BOS
	lacksVocabulary bool   // there is such a token, but only a verbose response tells it
	// gathersSystemMessages says that the model reads all system messages before the others.
	gathersSystemMessages bool
}

// manifestFor returns the name of a manifest that has the plan's window, and uploads it if necessary. The name is "" if the plan needs no
// num_ctx. staysOnV1 is false if the call has to be converted to Ollama's own API instead.
func (v *visit) manifestFor(plan window.Plan) (name string, staysOnV1 bool) {
	original := v.e.deps.Manifest(v.held.Digest)
	v.e.mu.Lock()
	name, tried := v.model.manifests[plan.NumCtx]
	atLimit := len(v.model.manifests) >= maxManifests
	v.e.mu.Unlock()

	switch {
	case original == nil:
		return "", false
	case v.unloadsAtOnce:
		// On /v1, extra requests count the prompt, and each of them would load the model again.
		return "", false
	case plan.NumCtx == 0:
		return "", true
	case ollama.ParseName(v.held.Name).Model == "deepseek-r1" && bytes.Contains(v.text(), []byte("/think")):
		// Ollama removes earlier thinking from the prompt only if the model is called by this name.
		return "", false
	case tried || atLimit:
		return name, name != ""
	}

	name, err := v.uploadManifest(original, plan.NumCtx)
	if err != nil {
		return "", false
	}

	// An empty name is stored too, so that a manifest that the engine does not accept is not uploaded again.
	v.e.mu.Lock()
	v.model.manifests[plan.NumCtx] = name
	v.e.mu.Unlock()
	return name, name != ""
}

// forgetManifests makes later calls upload the manifests again, because the engine has pruned them. It prunes when it starts, so the
// model is no longer loaded either.
func (v *visit) forgetManifests() {
	v.refresh()
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	clear(v.model.manifests)
}

// sizeInName matches the sizes that Ollama looks for in a model's name to choose Gemma's prompt format. A digest that stands in for
// the name must match in the same way.
var sizeInName = regexp.MustCompile(`e[24]b|12b|26b|31b`)

// uploadManifest uploads a copy of a manifest with num_ctx set to tokens, and returns the name by which requests can use it. It returns ""
// if the engine does not show that name with the right parameters.
func (v *visit) uploadManifest(original []byte, tokens int) (string, error) {
	layers := rawjson.Value(bytes.TrimSpace(original)).Get("layers")
	if !layers.HasElements() {
		return "", nil
	}

	// Ollama merges all layers that hold parameters, so it is enough to append one.
	parameters := fmt.Appendf(nil, `{"num_ctx":%d}`, tokens)
	layer := fmt.Appendf(nil, `,{"mediaType":"application/vnd.ollama.image.params","digest":"sha256:%s","size":%d}]`,
		digestOf(parameters), len(parameters))
	withoutClosingBracket := layers[:len(layers)-1]
	manifest := rawjson.With(original, rawjson.Field{Name: "layers", Value: rawjson.Pieces{withoutClosingBracket, layer}}).Bytes()

	// Each appended space gives another digest. Go on until sizeInName finds the same in the digest as in the model's name.
	size := sizeInName.FindAllString(strings.ToLower(v.held.Name), 1)
	for !slices.Equal(sizeInName.FindAllString(digestOf(manifest), -1), size) {
		manifest = append(manifest, ' ')
	}

	for _, blob := range [][]byte{parameters, manifest} {
		upload := v.request("/api/blobs/sha256:"+digestOf(blob), rawjson.Pieces{blob}, window.Plan{})
		status, _, err := v.ask(upload, maxErrorBytes)
		if err != nil {
			return "", err
		}
		// A server error, such as a full disk, does not mean that the engine never accepts manifests.
		if status >= http.StatusInternalServerError {
			return "", fmt.Errorf("the engine returned status %d", status)
		}
	}

	name := digestPrefix + digestOf(manifest)
	got, err := v.fetchDetails(name)
	if got == nil || got.numCtx != tokens || !slices.Equal(got.parameters, v.details().parameters) {
		return "", cmp.Or(err, v.ctx.Err())
	}
	return name, nil
}

func digestOf(blob []byte) string { return fmt.Sprintf("%x", sha256.Sum256(blob)) }

// details returns what /api/show says of the call's model, and caches it.
func (v *visit) details() *modelDetails {
	v.e.mu.Lock()
	s := v.model.details
	v.e.mu.Unlock()

	if s == nil {
		s, _ = v.fetchDetails(v.Request.Model)
	}
	// If the engine does not tell, assuming the usual levels of thinking does less harm than a truncated prompt.
	if s == nil {
		return &modelDetails{Thinks: v.held.Thinks}
	}

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.model.details = s
	return s
}

// fetchDetails calls /api/show. It returns nil if the engine does not know the name.
func (v *visit) fetchDetails(name string) (*modelDetails, error) {
	_, text, err := v.ask(v.request(dialect.ShowRoute, bodyFor(name), window.Plan{}), maxDetailsBytes)
	facts, lacksVocabulary, invalid := resume.ReadShow(text)
	if err != nil || invalid != nil {
		return nil, err
	}

	s := &modelDetails{Thinks: facts.Thinks, Thinking: facts.Thinking}
	s.firstToken = strings.Clone(facts.BOS)
	s.lacksVocabulary = lacksVocabulary

	// Ollama joins all system messages for the field .System of a Go template.
	printsSystemField := facts.Renderer == "" && strings.Contains(gjson.GetBytes(text, "template").Str, ".System")
	s.gathersSystemMessages = printsSystemField || facts.Renderer == "qwen3.8"

	for line := range strings.SplitSeq(gjson.GetBytes(text, "parameters").Str, "\n") {
		if value, ok := strings.CutPrefix(line, "num_ctx "); ok {
			// An invalid number gives 0, which matches no window.
			tokens, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
			s.numCtx = int(tokens)
		} else if line != "" {
			s.parameters = append(s.parameters, line)
		}
	}

	slices.Sort(s.parameters)
	return s, nil
}

// renameManifests replaces the name of an uploaded manifest in the list of loaded models by the model's real name. Ollama lists a
// manifest's name if the model was unloaded just before a request for that manifest arrived. The caller holds the lock.
func (e *Engines) renameManifests(self *cluster.Node) {
	for i, l := range self.Loaded {
		manifest := strings.TrimSuffix(l.Name, ":latest")
		for _, held := range self.Models {
			m := e.models[held.Digest]
			if m != nil && m.manifests[l.ContextLength] == manifest {
				self.Loaded[i] = listedAs(l, held)
			}
		}
	}
}

// listedAs returns an entry of the list of loaded models with another model's name.
func listedAs(l cluster.Loaded, held cluster.Model) cluster.Loaded {
	name := field("name", string(rawjson.Quote(held.Name)))
	digest := field("digest", string(rawjson.Quote(held.Digest)))
	l.Name = held.Name
	l.Digest = held.Digest
	l.PS = rawjson.With(l.PS, name, modelField(held.Name), digest).Bytes()
	l.Blob = held.Blob
	return l
}

// renaming returns a function that replaces a manifest's name in a response by the model's. It also replaces the fully qualified
// name, which Ollama uses in errors.
func renaming(manifest, model string) func(string) string {
	escaped := func(name string) string { return string(rawjson.Quote(name).Inside()) }
	fullManifest := ollama.ParseName(manifest).String()
	fullModel := ollama.ParseName(model).String()
	return strings.NewReplacer(fullManifest, escaped(fullModel), manifest, escaped(model)).Replace
}
