package engine

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAnOllamaIsAskedOnceForTheSeedOfEachModel(t *testing.T) {
	parameters := map[string]string{
		"pinned": "stop    \"x\"\nseed    42", "zero": "seed    0", "large": "seed    1.234567e+06",
		"random": "seed    -1", "plain": `stop    "seed 1"`,
	}
	want := map[string]bool{"pinned": true, "zero": true, "large": true, "refused": true, "random": false, "plain": false, "cloud": false}
	var asked atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		body, _ := io.ReadAll(r.Body)
		shown, has := parameters[gjson.GetBytes(body, "model").Str]
		if !has {
			w.WriteHeader(http.StatusForbidden)
		}
		fmt.Fprintf(w, `{"parameters":%q}`, shown)
	}))
	defer server.Close()
	e, err := New(Config{URL: server.URL}, Deps{})
	if err != nil {
		t.Fatal(err)
	}
	defer e.closeIdle()
	var models []cluster.Model
	for name := range want {
		m := cluster.Model{Name: name, Digest: name}
		if name == "cloud" {
			m.Tags = []byte(`{"remote_host":"https://ollama.com"}`)
		}
		models = append(models, m)
	}
	for !e.addShowDetails(t.Context(), models, nil) && asked.Load() < 100 { // a busy machine may need several probes
	}
	before := asked.Load()
	if !e.addShowDetails(t.Context(), models, nil) || asked.Load() != before {
		t.Error("the next probe asks again")
	}
	for _, m := range models {
		if m.OwnSeed != want[m.Name] {
			t.Errorf("%s: OwnSeed is %t", m.Name, m.OwnSeed)
		}
	}

	server.Close()
	unknown := []cluster.Model{{Name: "plain", Digest: "new"}}
	if e.addShowDetails(t.Context(), unknown, nil) || !unknown[0].OwnSeed {
		t.Error("a model that could not be shown counts as one without a seed")
	}
}

func TestALlamaServerShowsItsSeed(t *testing.T) {
	const props = `{"default_generation_settings":{"params":{"seed":%d}}}`
	for seed, want := range map[int64]bool{42: true, 0: true, 4294967295: false, -1: false} {
		if got := mayHaveSeed(gjson.Parse(fmt.Sprintf(props, seed))); got != want {
			t.Errorf("seed %d: %t", seed, got)
		}
	}
	if !mayHaveSeed(gjson.Result{}) {
		t.Error("a router's unloaded model may have a seed")
	}
}

func TestAnOllamaShowsTheShapeAndTheDefaultWindowOfAModel(t *testing.T) {
	const body = `{"parameters":%q,"model_info":{"general.architecture":"x","x.context_length":32768,"x.block_count":%d,
		"x.embedding_length":1024,"x.attention.head_count":8,"x.attention.head_count_kv":%s}}`
	for _, tc := range []struct {
		parameters, heads string
		layers, context   int
		perToken          int64 // -1: no footprint
	}{
		{"", "2", 4, 0, 4096},
		{"top_k  1\nnum_ctx  8192", "[0,2,0,2]", 4, 8192, 2048},
		{"num_ctx  1.048576e+06", "null", 4, 32768, 0},
		{"num_ctx  -1", "[]", 4, 0, 0},
		{"num_ctx  8192", "2", 1 << 30, 0, -1},
		{"", "2", 0, 0, -1},
	} {
		got, perToken := parseShowResponse(fmt.Appendf(nil, body, tc.parameters, tc.layers, tc.heads)), int64(-1)
		if got.footprint != nil {
			perToken = got.footprint.PerToken
		}
		if perToken != tc.perToken || got.footprint.Memory(4096) != 0 {
			t.Errorf("%+v: the footprint is %+v", tc, got.footprint)
		}
		status := &Status{Engine: cluster.Engine{Kind: cluster.Ollama}, Models: []cluster.Model{{Name: "m", Context: got.context}}}
		if told := newContexts(nil).learn(status, nil).Models[0].Context; told != tc.context {
			t.Errorf("%+v: the default window is %d", tc, told)
		}
	}
}

func TestAnOllamaShowsWhichVersionAModelRequires(t *testing.T) {
	if got := parseShowResponse([]byte(`{"requires":"0.40.0"}`)).requires; got != "0.40.0" {
		t.Errorf("requires %q", got)
	}
}

func TestAnOllamaIsAskedAgainAWhileAfterAServerError(t *testing.T) {
	var asked atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		// An open connection would stop the fake clock.
		w.Header().Set("Connection", "close")
		if asked.Add(1) == 1 {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(w, `{"requires":"0.40.0"}`)
	}))
	defer server.Close()

	synctest.Test(t, func(t *testing.T) {
		e, err := New(Config{URL: server.URL}, Deps{})
		if err != nil {
			t.Fatal(err)
		}
		defer e.closeIdle()

		models := []cluster.Model{{Name: "m", Digest: "d"}}
		for probe, want := range []string{"", "", "0.40.0"} {
			e.addShowDetails(t.Context(), models, nil)
			if got := models[0].Requires; got != want {
				t.Errorf("probe %d: got %q, want %q", probe, got, want)
			}
			time.Sleep(40 * time.Second)
		}
	})
}

func TestAnOllamaShowsAModelsExpertsAndItsOwnBatchAndLayers(t *testing.T) {
	const body = `{"parameters":%q,"model_info":{"general.architecture":"x","x.expert_used_count":8,"x.expert_count":%s}}`
	for _, tc := range []struct {
		parameters, experts string
		want                showDetails
	}{
		{"", "128", showDetails{hasExperts: true}},
		{"top_k  1\nnum_batch  2048", "0", showDetails{ownBatch: 2048}},
		{"num_batch  1e+30\nnum_gpu  0", "1", showDetails{ownBatch: maxContext, ownLayers: true}},
		{"num_batch  -1\nnum_gpu  -1", "null", showDetails{}},
	} {
		shown := parseShowResponse(fmt.Appendf(nil, body, tc.parameters, tc.experts))
		got := showDetails{hasExperts: shown.hasExperts, ownBatch: shown.ownBatch, ownLayers: shown.ownLayers}
		if got != tc.want {
			t.Errorf("%q with %s experts: got %+v, want %+v", tc.parameters, tc.experts, got, tc.want)
		}
	}
}

func TestAnOllamaShowsOnWhichDevicesAModelRuns(t *testing.T) {
	shown := parseShowResponse([]byte(`{"parameters":"num_gpu   0\nstop  \"num_gpu 9\"\nnum_ctx  512\nuse_mmap  false\nnum_thread  1"}`))
	if want := `,"num_gpu":0,"use_mmap":false,"num_thread":1`; shown.ownLoading != want {
		t.Errorf("got %s, want %s", shown.ownLoading, want)
	}
}
