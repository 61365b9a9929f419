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
	"time"

	ollama "github.com/ollama/ollama/types/model"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// A request on /v1 cannot ask for a window, but its model can have one. So the node uploads the model's manifest with num_ctx as a
// blob, and calls the model by that blob's digest. Ollama does not list such a model, runs it in the process of the real one, and
// prunes the blob at a later start. The engine thus converts a long prompt just as it does a short one.

const (
	maxShown     = 16 << 20 // bytes of /api/show
	maxManifests = 64       // for one model
	digestPrefix = "sha256-"
)

// shown is what /api/show says of a model.
type shown struct {
	native.Model
	parameters []string // sorted, and without num_ctx
	numCtx     int
}

// staysOnV1 reports whether the call can go to its own route with the plan's window, and sets out.manifest if that needs one.
func (v *visit) staysOnV1(plan window.Plan, out *outgoing) bool {
	original := v.e.deps.Manifest(v.held.Digest)
	v.e.mu.Lock()
	name, tried := v.model.manifests[plan.NumCtx]
	hasMost := len(v.model.manifests) >= maxManifests
	v.e.mu.Unlock()
	switch {
	case original == nil, v.unloadsAtOnce: // each count would load the model
		return false
	case plan.NumCtx == 0:
		return true
	case ollama.ParseName(v.held.Name).Model == "deepseek-r1" && bytes.Contains(v.text(), []byte("/think")):
		return false // Ollama removes earlier thinking from the prompt only under this name
	case !tried && !hasMost:
		var err error
		name, err = v.uploadManifest(original, plan.NumCtx)
		if err != nil {
			return false
		}
		v.e.mu.Lock()
		v.model.manifests[plan.NumCtx] = name
		v.e.mu.Unlock()
	}
	out.manifest = name
	return name != ""
}

// forgetManifests makes later calls upload the manifests again, because the engine has pruned them. It prunes when it starts, so the
// model is no longer loaded either.
func (v *visit) forgetManifests() {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	clear(v.model.manifests)
	v.model.markGone(time.Now())
}

// sizeInName matches the sizes that Ollama looks for in a model's name to choose Gemma's prompt format. A digest that stands in for
// the name must match in the same way.
var sizeInName = regexp.MustCompile(`e[24]b|12b|26b|31b`)

// uploadManifest returns the name of the model with a window, or "" if the engine does not show it with the right parameters.
func (v *visit) uploadManifest(original []byte, tokens int) (string, error) {
	layers := rawjson.Value(bytes.TrimSpace(original)).Get("layers")
	if !layers.HasElements() {
		return "", nil
	}
	// Ollama merges the layers with parameters.
	parameters := fmt.Appendf(nil, `{"num_ctx":%d}`, tokens)
	layer := fmt.Appendf(nil, `,{"mediaType":"application/vnd.ollama.image.params","digest":"sha256:%s","size":%d}]`,
		digestOf(parameters), len(parameters))
	manifest := rawjson.With(original, rawjson.Field{Name: "layers", Value: rawjson.Pieces{layers[:len(layers)-1], layer}}).Bytes()
	size := sizeInName.FindAllString(strings.ToLower(v.held.Name), 1)
	for !slices.Equal(sizeInName.FindAllString(digestOf(manifest), -1), size) { // each space gives another digest
		manifest = append(manifest, ' ')
	}
	for _, blob := range [][]byte{parameters, manifest} {
		status, _, err := v.ask(v.request("/api/blobs/sha256:"+digestOf(blob), rawjson.Pieces{blob}, window.Plan{}), maxError)
		if err != nil {
			return "", err
		}
		if status >= http.StatusInternalServerError { // such as a full disk, which says nothing about manifests
			return "", fmt.Errorf("the engine returned status %d", status)
		}
	}
	name := digestPrefix + digestOf(manifest)
	got, err := v.askToShow(name)
	if got == nil || got.numCtx != tokens || !slices.Equal(got.parameters, v.show().parameters) {
		return "", cmp.Or(err, v.ctx.Err())
	}
	return name, nil
}

func digestOf(blob []byte) string { return fmt.Sprintf("%x", sha256.Sum256(blob)) }

// show returns what the engine says of the call's model. It asks once.
func (v *visit) show() *shown {
	v.e.mu.Lock()
	s := v.model.shown
	v.e.mu.Unlock()
	if s == nil {
		s, _ = v.askToShow(v.Request.Model)
	}
	if s == nil { // assuming the usual levels of thinking does less harm than a truncated prompt
		return &shown{Model: native.Model{Thinks: v.held.Thinks}}
	}
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.model.shown = s
	return s
}

// askToShow returns nil if the engine does not know the name.
func (v *visit) askToShow(name string) (*shown, error) {
	_, text, err := v.ask(v.request(showRoute, bodyFor(name), window.Plan{}), maxShown)
	facts, _, invalid := resume.ReadShow(text)
	if err != nil || invalid != nil {
		return nil, err
	}
	s := &shown{Model: native.Model{Thinks: facts.Thinks, Thinking: facts.Thinking}}
	for line := range strings.SplitSeq(gjson.GetBytes(text, "parameters").Str, "\n") {
		if value, is := strings.CutPrefix(line, "num_ctx "); is {
			tokens, _ := strconv.ParseFloat(strings.TrimSpace(value), 64) // 0 matches no window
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
		if !strings.HasPrefix(l.Name, digestPrefix) {
			continue
		}
		for _, held := range self.Models {
			if m := e.models[held.Digest]; m != nil && m.manifests[l.ContextLength] == strings.TrimSuffix(l.Name, ":latest") {
				name := field("name", string(rawjson.Quote(held.Name)))
				ps := rawjson.With(l.PS, name, modelField(held.Name), field("digest", string(rawjson.Quote(held.Digest))))
				self.Loaded[i].Name = held.Name
				self.Loaded[i].Digest = held.Digest
				self.Loaded[i].PS = ps.Bytes()
				self.Loaded[i].Blob = held.Blob
			}
		}
	}
}

// renaming returns a function that replaces a manifest's name in a response by the model's. Errors have the full names.
func renaming(manifest, model string) func(string) string {
	escaped := func(name string) string { return string(rawjson.Quote(name).Inside()) }
	fullManifest := ollama.ParseName(manifest).String()
	fullModel := ollama.ParseName(model).String()
	return strings.NewReplacer(fullManifest, escaped(fullModel), manifest, escaped(model)).Replace
}
