package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	digest = "00000000000000000000000000000000000000000000000000000000000000aa"
	other  = "00000000000000000000000000000000000000000000000000000000000000bb"
)

// noon is the current time in the tests.
var noon = time.Date(2025, 6, 1, 12, 0, 0, 0, time.UTC)

// testAPI is the operators' API with a fake node behind it. The fake records what it was asked.
type testAPI struct {
	mux   *http.ServeMux
	view  *cluster.View
	state *cluster.State

	model        string // in the last call
	placeRequest api.Download
	streamed     bool
	placement    api.Placement
	cancelled    string
	kept         []string
	left         []api.LeftOut
	done         []string // changes to members, in order

	pull      func(ctx context.Context, progress func([]byte) error) error
	err       error // what Place, Delete and CancelTransfer return
	transfers []api.Transfer
	faults    []cluster.Incident
	missing   []string
}

// newTestAPI returns the API of node alpha in a cluster with node beta, which is dead.
func newTestAPI(t *testing.T) *testAPI {
	t.Helper()
	state := cluster.NewState()
	state.ClusterID = "c"
	state.Members = map[cluster.NodeID]cluster.Member{
		"id-alpha": {ID: "id-alpha", Name: "alpha", Serial: 1}, "id-beta": {ID: "id-beta", Name: "beta", Serial: 2},
	}
	deleted := noon.Add(-time.Hour)
	state.Models = map[string]cluster.Desired{
		"m:latest":      {Name: "m", Digest: digest, Replicas: 2, Nodes: []cluster.NodeID{"id-gone", "id-beta", "id-alpha"}, Labels: map[string]string{"gpu": "yes"}, Pin: true, Version: 7},
		"user/new:q4":   {Name: "User/New:Q4", Digest: other, Replicas: cluster.EveryNode, Preload: true, Version: 8},
		"old:latest":    {Name: "old", Replicas: 1, Deleted: &deleted, Version: 3},
		"remade:latest": {Name: "remade", Replicas: 1, Deleted: &deleted, Version: 4},
	}
	h := &testAPI{mux: http.NewServeMux(), state: state, pull: func(context.Context, func([]byte) error) error { return nil }}
	h.view = cluster.NewView("id-alpha", noon, []*cluster.Node{
		{
			ID: "id-alpha", Name: "alpha", Condition: cluster.Alive, State: cluster.Active,
			Engine: &cluster.Engine{Condition: cluster.EngineReady},
			Models: []cluster.Model{
				{Name: "m", Digest: digest, Size: 5},
				{Name: "old", Digest: digest, Placed: true},
				{Name: "remade", Digest: other, ModifiedAt: deleted.Add(time.Minute), Damaged: true},
			},
			Loaded: []cluster.Loaded{{Name: "m:latest"}},
		},
		{
			ID: "id-beta", Name: "beta", Condition: cluster.Dead,
			Models: []cluster.Model{{Name: "M:latest", Digest: other, Size: 6}, {Name: "stray", Digest: digest}},
		},
	})
	h.view.SetDesired(state.Models)
	New(Deps{
		Resolver: plain{}, Room: plain{}, Failover: plain{}, Aliases: noAliases, PeerFaults: noPeerFaults,
		Gatherer: prometheus.NewRegistry(), Now: func() time.Time { return noon },
		View: func() *cluster.View { return h.view }, State: func() *cluster.State { return h.state },
		Pull: func(ctx context.Context, model string, request api.Download, progress func([]byte) error) error {
			h.model, h.placeRequest, h.streamed = model, request, request.Stream
			return h.pull(ctx, progress)
		},
		Place: func(_ context.Context, model string, p api.Placement) (api.PlacementNotes, error) {
			h.model, h.placement = model, p
			return api.PlacementNotes{LeftOut: h.left}, h.err
		},
		Apply: func(_ context.Context, c cluster.Command) error {
			h.done = append(h.done, c.Kind())
			return h.err
		},
		Leave: func(context.Context) error { h.done = append(h.done, "leave"); return h.err },
		Evacuate: func(_ context.Context, from cluster.NodeID, held []cluster.Model, progress func([]byte) error) error {
			for _, m := range held {
				h.done = append(h.done, "copy "+m.Name+" from "+string(from))
			}
			return progress([]byte(`{"status":"copying"}`))
		},
		Delete:      func(_ context.Context, model string) ([]string, error) { h.model = model; return h.kept, h.err },
		Predictions: func() api.Predictions { return api.Predictions{Scored: 20, CameTrue: 17} },
		Requests: func(_ context.Context, recent, all bool) ([]api.Request, []string) {
			return []api.Request{{ID: fmt.Sprintf("recent %t all %t", recent, all)}}, []string{"beta"}
		},
		Faults:    func() []cluster.Incident { return h.faults },
		Strangers: func() []api.Stranger { return nil },
		Plans: func(context.Context) ([]api.Plan, error) {
			return []api.Plan{{ID: "copy"}, {ID: "remedy", Fault: "a"}}, nil
		},
		Lessons:        func() []api.Lesson { return nil },
		Transfers:      func(context.Context) ([]api.Transfer, []string) { return h.transfers, h.missing },
		CancelTransfer: func(_ context.Context, id string) error { h.cancelled = id; return h.err },
	}).Register(h.mux)
	return h
}

// ask sends a request and decodes the response into v, if v is not nil.
func (h *testAPI) ask(t *testing.T, method, path, body string, v any) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	h.mux.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	if v != nil {
		if err := json.Unmarshal(w.Body.Bytes(), v); err != nil {
			t.Fatalf("%s %s: %d %s: %v", method, path, w.Code, w.Body, err)
		}
	}
	return w
}

// refused checks the error in the response to a request: its status, code and origin, and a part of its text.
func (h *testAPI) refused(t *testing.T, method, path, body string, status int, code, says string) {
	t.Helper()
	var e api.ErrorBody
	w := h.ask(t, method, path, body, &e)
	if w.Code != status || e.Error == nil || e.Error.Code != code || e.Error.Origin != "alpha" || !strings.Contains(e.Error.Error(), says) {
		t.Errorf("%s %s %s: %d %s, want %d, %s and %q from alpha", method, path, body, w.Code, w.Body, status, code, says)
	}
}

func TestModelsListsDesiredAndExistingReplicas(t *testing.T) {
	h := newTestAPI(t)
	var got api.Models
	h.ask(t, "GET", "/api/v1/models", "", &got)
	m := api.Model{
		Name: "m:latest", Conflict: true, Available: true,
		Desired: &api.Desired{Digest: digest, Replicas: 2, Nodes: []string{"alpha", "beta", "id-gone"}, Labels: map[string]string{"gpu": "yes"}, Pin: true, Version: 7},
		Replicas: []api.Replica{
			{Node: "alpha", AddedByUser: true, Condition: cluster.Alive, Digest: digest, Size: 5, Loaded: true},
			{Node: "beta", AddedByUser: true, Condition: cluster.Dead, Outage: cluster.OutageOffline, Digest: other, Size: 6},
		},
	}
	want := api.Models{Models: []api.Model{
		m,
		{Name: "remade:latest", Available: true, Replicas: []api.Replica{{Node: "alpha", AddedByUser: true, Condition: cluster.Alive, Digest: other, Damaged: true}}},
		{Name: "stray:latest", Replicas: []api.Replica{{Node: "beta", AddedByUser: true, Condition: cluster.Dead, Outage: cluster.OutageOffline, Digest: digest}}},
		{Name: "user/new:q4", Desired: &api.Desired{Digest: other, Replicas: cluster.EveryNode, Nodes: []string{}, Labels: map[string]string{}, Preload: true, Version: 8}, Replicas: []api.Replica{}},
	}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	var one api.Model
	h.ask(t, "GET", "/api/v1/models/library%2FM", "", &one)
	if diff := cmp.Diff(m, one); diff != "" {
		t.Error(diff)
	}
	if body := h.ask(t, "GET", "/api/v1/models/User%2FNew:Q4", "", nil).Body.String(); !strings.Contains(body, `"replicas":"all","nodes":[],"labels":{}`) || !strings.Contains(body, `"replicas":[]`) {
		t.Errorf("a model that nobody holds yet: %s", body)
	}
	if body := h.ask(t, "GET", "/api/v1/models/stray", "", nil).Body.String(); !strings.Contains(body, `"wanted":null`) {
		t.Errorf("a model that nobody placed: %s", body)
	}
	for _, name := range []string{"old", "nothing", "%20"} {
		h.refused(t, "GET", "/api/v1/models/"+name, "", 404, api.CodeNotFound, "ollamamax models")
	}
}

func TestModelNamesKeepTheirSpelling(t *testing.T) {
	h := newTestAPI(t)
	for path, name := range map[string]string{
		"User%2FM:tag":                      "User/M:tag",
		"hf.co%2FA%2FB-GGUF:Q4_K_M":         "hf.co/A/B-GGUF:Q4_K_M",
		"127.0.0.1:5000%2Fx%2Fy":            "127.0.0.1:5000/x/y",
		"http:%2F%2F127.0.0.1:5000%2Fx%2Fy": "http://127.0.0.1:5000/x/y",
		"m":                                 "m",
		"a%2F..%2Fb":                        "a/../b",
	} {
		for _, call := range [][3]string{{"POST", "/download", ""}, {"PUT", "/placement", "{}"}, {"DELETE", "", ""}} {
			h.model = ""
			if w := h.ask(t, call[0], "/api/v1/models/"+path+call[1], call[2], nil); w.Code >= 300 || h.model != name {
				t.Errorf("%s of %s: %d %s, reached the node as %q", call[0], path, w.Code, w.Body, h.model)
			}
		}
	}
	h.refused(t, "POST", "/api/v1/models/%20/download", "", 400, api.CodeBadRequest, "name is missing")
}

func TestPlacementChangesOnlyGivenFields(t *testing.T) {
	h := newTestAPI(t)
	var m api.Model
	if w := h.ask(t, "PUT", "/api/v1/models/M/placement", `{"replicas":2,"nodes":["Beta","alpha","id-beta"],"labels":{},"pin":false,"preload":true,"version":7}`, &m); w.Code != 200 || m.Desired == nil {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	two, no, yes := cluster.Replicas(2), false, true
	want := api.Placement{Replicas: &two, Nodes: &[]string{"id-beta", "id-alpha"}, Labels: &map[string]string{}, Pin: &no, Preload: &yes, Seen: 7}
	if diff := cmp.Diff(want, h.placement); diff != "" {
		t.Error(diff)
	}
	h.left = []api.LeftOut{{Node: "beta", Why: "is full"}}
	if w := h.ask(t, "PUT", "/api/v1/models/m/placement", `{"replicas":"all","also":["beta"]}`, nil); !strings.Contains(w.Body.String(), `"left_out":[{"node":"beta","why":"is full"}]`) || !cmp.Equal(h.placement.Also, []string{"id-beta"}) {
		t.Errorf("%s %v", w.Body, h.placement.Also)
	}
	h.ask(t, "PUT", "/api/v1/models/m/placement", `{"nodes":[]}`, nil)
	if diff := cmp.Diff(api.Placement{Nodes: &[]string{}}, h.placement); diff != "" {
		t.Error(diff)
	}
}

func TestTheLastCopyOfAModelIsProtected(t *testing.T) {
	for _, tc := range []struct{ method, path, node, does string }{
		{"POST", "/api/v1/nodes/alpha/drain", "alpha", "drain"},
		{"DELETE", "/api/v1/nodes/ALPHA", "alpha", "remove"},
		{"POST", "/api/v1/cluster/leave", "alpha", "leave"},
	} {
		h := newTestAPI(t)
		h.refused(t, tc.method, tc.path, "", 409, api.CodeLastCopy, "only alpha can serve m, remade: use --copy")
		if len(h.done) > 0 {
			t.Errorf("%s: refused, and did %v", tc.path, h.done)
		}
		if w := h.ask(t, tc.method, tc.path+"?force=true", "", nil); w.Code >= 300 || !cmp.Equal(h.done, []string{tc.does}) {
			t.Errorf("%s, forced: %d %s, did %v", tc.path, w.Code, w.Body, h.done)
		}
		h.done = nil
		w := h.ask(t, tc.method, tc.path+"?copy=true", "", nil)
		if want := []string{"copy m from id-alpha", "copy remade from id-alpha", tc.does}; w.Code != 200 || !cmp.Equal(h.done, want) || w.Body.String() != "{\"status\":\"copying\"}\n{\"status\":\"success\"}\n" {
			t.Errorf("%s, copied: %d %s, did %v", tc.path, w.Code, w.Body, h.done)
		}
		h.err = cluster.ErrNoQuorum
		if w := h.ask(t, tc.method, tc.path+"?copy=true", "", nil); !strings.Contains(w.Body.String(), `"code":"no_quorum"`) || strings.Contains(w.Body.String(), "success") {
			t.Errorf("%s, copied and refused: %s", tc.path, w.Body)
		}
	}
	h := newTestAPI(t)
	h.view = cluster.NewView("id-alpha", noon, []*cluster.Node{
		{ID: "id-alpha", Name: "alpha", Condition: cluster.Alive, Models: []cluster.Model{{Name: "m", Digest: digest}}},
		{ID: "id-beta", Name: "beta", Condition: cluster.Alive, State: cluster.Active, Models: []cluster.Model{{Name: "m:latest", Digest: digest}}},
	})
	if w := h.ask(t, "DELETE", "/api/v1/nodes/alpha", "", nil); w.Code != 204 || !cmp.Equal(h.done, []string{"remove"}) {
		t.Errorf("another node has it: %d %s", w.Code, w.Body)
	}
	h.refused(t, "POST", "/api/v1/nodes/gamma/drain", "", 404, "unknown_node", "ollamamax nodes")
}

func TestErrorsOfModelsSayWhatToDo(t *testing.T) {
	for _, tc := range []struct {
		err        error
		status     int
		code, says string
	}{
		{cluster.ErrUnknownModel, 404, "unknown_model", "ollamamax models"},
		{cluster.ErrUnknownNode, 404, "unknown_node", "ollamamax nodes"},
		{cluster.ErrUnknownPlan, 404, "unknown_plan", "ollamamax plans"},
		{cluster.ErrContradiction, 409, "contradiction", "name more nodes"},
		{cluster.ErrChanged, 409, "changed", "fetch it again"},
		{cluster.ErrNoQuorum, 503, "no_quorum", "ollamamax status"},
		{cluster.ErrUncertain, 503, "uncertain", "repeated"},
		{cluster.ErrBadCommand, 400, "bad_command", "malformed"},
		{errors.New("disk is full"), 500, api.CodeInternal, "disk is full"},
		{&api.Error{Code: api.CodeConflict, Message: "too large: 9 GB"}, 409, api.CodeConflict, "9 GB"},
		{&api.Error{Code: api.CodeNotFound, Message: "the registry has none"}, 404, api.CodeNotFound, "registry"},
	} {
		h := newTestAPI(t)
		h.err = fmt.Errorf("do it: %w", tc.err)
		h.pull = func(context.Context, func([]byte) error) error { return h.err }
		for _, call := range [][3]string{{"POST", "/m/download", `{"replicas":2}`}, {"PUT", "/m/placement"}, {"DELETE", "/m"}} {
			says := tc.says
			if call[1] == "/m/download" && errors.Is(tc.err, cluster.ErrChanged) {
				says = "pull it again"
			}
			h.refused(t, call[0], "/api/v1/models"+call[1], call[2], tc.status, tc.code, says)
		}
	}
}

func TestWrongBodiesChangeNothing(t *testing.T) {
	h := newTestAPI(t)
	for _, call := range [][2]string{{"POST", "/api/v1/models/m/download"}, {"PUT", "/api/v1/models/m/placement"}} {
		for _, tc := range []struct {
			body       string
			status     int
			code, says string
		}{
			{`{"replica":3}`, 400, api.CodeBadRequest, `unknown field "replica"`},
			{`{"replicas":0}`, 400, api.CodeBadRequest, "use a number from 1"},
			{`{"replicas":"most"}`, 400, api.CodeBadRequest, "use a number from 1"},
			{`{"replicas":1.5}`, 400, api.CodeBadRequest, "use a number from 1"},
			{`{"nodes":"alpha"}`, 400, api.CodeBadRequest, "read body"},
			{`{"nodes":["gamma"]}`, 404, "unknown_node", "ollamamax nodes"},
			{`{"nodes":["alpha",""]}`, 404, "unknown_node", "ollamamax nodes"},
			{`{"replicas":2`, 400, api.CodeBadRequest, "read body"},
			{`{} {}`, 400, api.CodeBadRequest, "read body"},
			{`[]`, 400, api.CodeBadRequest, "read body"},
			{`{"labels":{"a":"` + strings.Repeat("x", maxBody) + `"}}`, 413, api.CodeBadRequest, "65536"},
			{`{"replicas":2}` + strings.Repeat(" ", maxBody), 413, api.CodeBadRequest, "65536"},
		} {
			h.refused(t, call[0], call[1], tc.body, tc.status, tc.code, tc.says)
		}
	}
	if h.model != "" || !reflect.DeepEqual(h.placement, api.Placement{}) {
		t.Errorf("the node was asked about %q", h.model)
	}
}

func TestTransfersAreListedFoundAndCancelled(t *testing.T) {
	h := newTestAPI(t)
	if body := h.ask(t, "GET", "/api/v1/transfers", "", nil).Body.String(); body != `{"transfers":[],"missing":[]}`+"\n" {
		t.Errorf("none: %s", body)
	}
	later := api.Transfer{ID: "a/1", Node: "beta", Model: "m:latest", State: api.TransferWaiting, Sources: []api.TransferSource{}, Since: noon}
	first := api.Transfer{
		ID: "b", Node: "alpha", Model: "m:latest", Digest: digest, State: api.TransferRunning, Size: 10, Have: 4, Rate: 2, ETA: "3s",
		Sources: []api.TransferSource{{Node: "beta", Bytes: 4, Rate: 2, Connected: true}}, Upstream: true, Since: noon.Add(-time.Minute),
	}
	nowhere := later
	nowhere.Sources, nowhere.Since = nil, noon.In(time.FixedZone("", 3600))
	h.transfers, h.missing = []api.Transfer{nowhere, first}, []string{"gamma", "delta"}
	var got api.Transfers
	h.ask(t, "GET", "/api/v1/transfers", "", &got)
	if diff := cmp.Diff(api.Transfers{Transfers: []api.Transfer{first, later}, Missing: []string{"delta", "gamma"}}, got); diff != "" {
		t.Error(diff)
	}
	var one api.Transfer
	if h.ask(t, "GET", "/api/v1/transfers/a%2F1", "", &one); !cmp.Equal(one, later) {
		t.Error(cmp.Diff(later, one))
	}
	h.refused(t, "GET", "/api/v1/transfers/c", "", 404, api.CodeNotFound, "delta, gamma")
	if w := h.ask(t, "DELETE", "/api/v1/transfers/a%2F1", "", nil); w.Code != 204 || h.cancelled != "a/1" {
		t.Errorf("%d, cancelled %q", w.Code, h.cancelled)
	}
	h.err = fmt.Errorf("cancel transfer c: %w", ErrUnknownTransfer)
	h.refused(t, "DELETE", "/api/v1/transfers/c", "", 404, api.CodeNotFound, "ollamamax transfers")
}

func TestDeleteIsAnsweredWithoutABody(t *testing.T) {
	h := newTestAPI(t)
	h.kept = []string{"b"}
	if w := h.ask(t, "DELETE", "/api/v1/models/m", "", nil); w.Code != 200 || strings.TrimSpace(w.Body.String()) != `{"kept":["b"]}` {
		t.Errorf("copies that stay: %d %s", w.Code, w.Body)
	}
	h.kept = nil
	if w := h.ask(t, "DELETE", "/api/v1/models/m", "", nil); w.Code != 204 || w.Body.Len() > 0 || h.model != "m" {
		t.Errorf("%d %s of %q", w.Code, w.Body, h.model)
	}
}

func TestSlowClientsGetTimeForEachPiece(t *testing.T) {
	for _, path := range []string{"/healthz", "/metrics", "/api/v1/nodes"} {
		synctest.Test(t, func(t *testing.T) {
			h := newTestAPI(t)
			w := &bounded{ResponseRecorder: httptest.NewRecorder()}
			h.mux.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if w.Code != 200 || !w.write.Equal(time.Now().Add(writeTimeout)) {
				t.Errorf("%s: %d, until %v", path, w.Code, w.write)
			}
		})
	}
}

func TestRequestsCanIncludeFinishedOnesAndOtherNodes(t *testing.T) {
	h := newTestAPI(t)
	for query, want := range map[string]string{
		"?_=1&recent&x": "recent true all false",
		"":              "recent false all false", "?recent": "recent true all false", "?recent=true&all=1": "recent true all true", "?recent=false&all=true": "recent false all true",
	} {
		var got api.Requests
		h.ask(t, "GET", "/api/v1/requests"+query, "", &got)
		if len(got.Requests) != 1 || got.Requests[0].ID != want || len(got.Missing) != 1 {
			t.Errorf("%q: %+v, want %s", query, got, want)
		}
	}
	h.refused(t, "GET", "/api/v1/requests?all=perhaps", "", 400, api.CodeBadRequest, "perhaps")
	h.refused(t, "GET", "/api/v1/network?measure=perhaps", "", 400, api.CodeBadRequest, "perhaps")
	h.refused(t, "POST", "/api/v1/restore?dry-run=true", "", 400, api.CodeBadRequest, "dry_run")
}

func TestALenderThatNobodyCanReplaceIsNotDrainedUnasked(t *testing.T) {
	h := newTestAPI(t)
	h.state.Models["big:latest"] = cluster.Desired{Name: "big", Digest: digest, Replicas: 1, Nodes: []cluster.NodeID{"id-alpha"}, Split: true}
	lender := func(name string) *cluster.Node {
		return &cluster.Node{ID: cluster.NodeID("id-" + name), Name: name, Condition: cluster.Alive, State: cluster.Active, Lends: &cluster.Lends{Total: 12e9, Version: "8"}}
	}
	head := lender("alpha")
	head.Memory.Total, head.Models = 16e9, []cluster.Model{{Name: "big", Digest: digest, Size: 24e9, Spread: "about 6 tokens a second"}}
	h.view = cluster.NewView("id-alpha", noon, []*cluster.Node{head, lender("beta")})
	h.refused(t, "POST", "/api/v1/nodes/beta/drain", "", 409, "last_lender", "big cannot run without the memory that beta provides")
	h.ask(t, "POST", "/api/v1/nodes/beta/drain?force=true", "", nil)
	h.view = cluster.NewView("id-alpha", noon, []*cluster.Node{head, lender("beta"), lender("gamma")})
	h.ask(t, "POST", "/api/v1/nodes/beta/drain", "", nil)
	if !cmp.Equal(h.done, []string{"drain", "drain"}) {
		t.Errorf("forced, and then with another lender: %v", h.done)
	}
}

func TestASplitModelNeedsALenderForItsKVCacheToo(t *testing.T) {
	// The head node has 16 GB of VRAM and 8 GB of RAM. 4,096 tokens take 2.1 GB.
	for name, tc := range map[string]struct {
		weights, otherLender int64
		context              int
		isNeeded             bool
	}{
		"the file fits on the GPU, but not its KV cache":     {weights: 15e9, isNeeded: true},
		"both fit on the GPU":                                {weights: 13e9},
		"both fit with the model's own small window":         {weights: 15e9, context: 1024},
		"a split does not take Ollama's large default":       {weights: 13e9, context: 32768},
		"another lender has room for the file alone":         {weights: 27e9, otherLender: 4e9, isNeeded: true},
		"another lender has room for the file and its cache": {weights: 27e9, otherLender: 6e9},
	} {
		lender := func(id cluster.NodeID, bytes int64) *cluster.Node {
			return &cluster.Node{ID: id, Condition: cluster.Alive, State: cluster.Active, Lends: &cluster.Lends{Total: bytes, Version: "8"}}
		}
		head := lender("head", 0)
		head.Room = &cluster.Room{All: cluster.Memory{Total: 24e9}, Fast: cluster.Memory{Total: 16e9}}
		footprint := &cluster.Footprint{Weights: tc.weights, PerToken: 512 << 10}
		head.Models = []cluster.Model{{Name: "big", Size: tc.weights, Footprint: footprint, Context: tc.context, Spread: "split"}}

		v := cluster.NewView("head", noon, []*cluster.Node{head, lender("leaving", 12e9), lender("other", tc.otherLender)})
		if got := splitModelsNeeding(v, &cluster.State{}, "leaving"); (len(got) > 0) != tc.isNeeded {
			t.Errorf("%s: got %q as the models that need the lender, want one: %v", name, got, tc.isNeeded)
		}
	}
}

func TestSwitchesAndNodeNamesAreReadAsTyped(t *testing.T) {
	h := newTestAPI(t)
	for _, route := range []string{
		"GET /api/v1/nodes/ALPHA", "POST /api/v1/nodes/alpha/drain?force=1", "POST /api/v1/nodes/alpha/drain?force",
	} {
		method, path, _ := strings.Cut(route, " ")
		if w := h.ask(t, method, path, "", nil); w.Code >= 300 {
			t.Errorf("%s: %d %s", route, w.Code, w.Body)
		}
	}
	h.refused(t, "POST", "/api/v1/nodes/alpha/drain?copy=please", "", 400, api.CodeBadRequest, "?copy=true")
}

// plain is a cluster without aliases, in which every model has the replicas that it needs.
type plain struct {
	Room
	Failover
}

func (plain) ModelToPull(_ cluster.Caller, name string) (string, error) { return name, nil }
func (plain) ModelToPlace(_ cluster.Caller, name string) string         { return name }
func (plain) OnlyCopies() []string                                      { return nil }
func (plain) SuggestedNodes() map[string][]string                       { return nil }
func (plain) Kept(string) []api.Kept                                    { return nil }
func (plain) Lacking() []string                                         { return nil }

func noAliases() map[string][]string { return nil }

func noPeerFaults(context.Context) []cluster.Incident { return nil }
