package control

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/history"
)

// hidden is the name of a model that ann may not see.
const hidden = "secret-merger"

var ann = cluster.Caller{User: "ann", Key: "k", Role: cluster.RoleAdministrator, Models: []string{"llama*"}}

// harmless has the fields that cannot name another model than that of their own record.
var harmless = strings.Fields(`
	Node.PresenceFrom
	HistoryEntry.User HistoryEntry.Client HistoryEntry.Node HistoryEntry.Result
	Node.ID Node.Name Node.Version Node.APIAddr Node.Labels Node.P2PAddrs Node.Role Node.Condition Node.State Node.Why Node.Cause Machine.GPUs
	Request.Engine Candidate.Engine Engine.Name Replica.Engine Engine.Kind Engine.Product Engine.Version Engine.Condition Engine.Cause Lends.Version Model.Digest Model.Weights Loaded.Digest Loaded.Fit
	HistoryEntry.EntryNode HistoryEntry.Engine HistoryEntry.Why HistoryEntry.FailedNode HistoryEntry.TimedBy Request.Result Timings.TimedBy
	NodeWork.Node Request.FailedNode Node.APIFingerprint Node.VPNAddrs RestoredPrompt.From
	Request.ID Request.Path Request.Caller Request.EntryNode Request.State Request.Node Request.Why Request.Priority Request.Broke Request.Fallback
	Transfer.ID Transfer.Node Transfer.Digest Transfer.State Transfer.ETA TransferSource.Node LeftOut.Node NodeFit.Node
	Incident.Class Incident.Severity Affected.ID Affected.Name Usage.Day Usage.User Usage.Key Usage.Client Link.From Link.To Link.Path Link.Relay
	Explanation.Policy Explanation.Chosen Candidate.Node Candidate.Ejected Candidate.Score Candidate.Wait Candidate.Load Candidate.Evicts
	Candidate.Prefill Candidate.Write Candidate.Network Candidate.Link Learned.Load Learned.Gap`)

// namesModel has the fields that say which model a record is about.
var namesModel = strings.Fields(`Model.Name Loaded.Name Demand.Name Request.Model Transfer.Model Incident.Models Usage.Model Explanation.Model Fit.Model
	HistoryEntry.Model`)

// filled returns a record about a model. Every text that is not known to be harmless names the hidden model, also in fields that are
// added later.
func filled[T any](model string) (record T) {
	fill(reflect.ValueOf(&record).Elem(), model, hidden)
	return record
}

func fill(v reflect.Value, model, text string) {
	switch {
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes(marshal(text))
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), model, text)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), model, text)
	case v.Kind() == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, model, text)
		fill(value, model, text)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			switch name := v.Type().Name() + "." + v.Type().Field(i).Name; {
			case !v.Field(i).CanSet():
			case slices.Contains(namesModel, name):
				fill(v.Field(i), model, model)
			case slices.Contains(harmless, name):
				fill(v.Field(i), model, "x")
			default:
				fill(v.Field(i), model, hidden)
			}
		}
	}
}

// both returns a record about ann's model, and one about the hidden model.
func both[T any]() []T { return []T{filled[T]("llama3"), filled[T](hidden)} }

// talkative is the operators' API of a node that names the hidden model wherever it can.
type talkative struct {
	*http.ServeMux
	control  *Control
	patterns []string
	err      error    // of all changes
	changes  []string // what the node was asked to change
}

func (n *talkative) HandleFunc(pattern string, serve func(http.ResponseWriter, *http.Request)) {
	n.patterns = append(n.patterns, pattern)
	n.ServeMux.HandleFunc(pattern, serve)
}

func (n *talkative) change(what string) error {
	n.changes = append(n.changes, what)
	return n.err
}

func (n *talkative) Add(context.Context, api.NewEngine) (string, error) {
	return "x", n.change("add engine")
}
func (n *talkative) Remove(context.Context, string) error { return n.change("remove engine") }
func (n *talkative) Problems() []string                   { return []string{hidden} }

func (n *talkative) Fit(_ context.Context, model string) (api.Fit, error) {
	return filled[api.Fit](model), n.err
}
func (n *talkative) OnlyCopies() []string   { return []string{hidden + ":latest"} }
func (n *talkative) Kept(string) []api.Kept { return []api.Kept{{Node: "y", Why: hidden}} }

func (n *talkative) SuggestedNodes() map[string][]string {
	return map[string][]string{hidden + ":latest": {"y"}}
}

func newTalkative() *talkative {
	n, nodes, state := &talkative{ServeMux: http.NewServeMux()}, both[*cluster.Node](), cluster.NewState()
	nodes[1].ID, nodes[1].Name = "y", "y"
	state.ClusterID, state.Members = "c", map[cluster.NodeID]cluster.Member{"x": {ID: "x", Name: "x"}, "y": {ID: "y", Name: "y"}}
	state.Models = map[string]cluster.Desired{hidden + ":latest": {Name: hidden, Digest: digest, Replicas: 1}}
	view := cluster.NewView("x", noon, nodes)
	view.Apart = hidden
	type ctx = context.Context
	n.control = New(Deps{
		Gatherer: prometheus.NewRegistry(), Now: func() time.Time { return noon }, Stopping: func() bool { return false },
		View: func() *cluster.View { return view }, State: func() *cluster.State { return state },
		Engines: n, Room: n, Failover: talkativeFailover{}, Resolver: plain{}, Aliases: noAliases, PeerFaults: noPeerFaults,
		Strangers: both[api.Stranger], Faults: both[cluster.Incident], Lessons: both[api.Lesson],
		Predictions: func() api.Predictions { return filled[api.Predictions](hidden) },
		Requests: func(ctx, bool, bool) ([]api.Request, []string) {
			list := both[api.Request]()
			for i := range list {
				list[i].State = api.RequestRunning
			}
			list[1].ID = "y"
			return list, nil
		},
		Transfers: func(ctx) ([]api.Transfer, []string) {
			list := both[api.Transfer]()
			list[1].ID = "y"
			return list, nil
		},
		History:  func(ctx, history.Query) api.History { return api.History{Entries: both[api.HistoryEntry]()} },
		Meter:    noMeter{},
		Usage:    func(ctx, int) ([]api.Usage, []string) { return both[api.Usage](), nil },
		Audit:    func(ctx, bool) ([]api.AuditEntry, []string) { return both[api.AuditEntry](), nil },
		Plans:    func(ctx) ([]api.Plan, error) { return both[api.Plan](), nil },
		Links:    func(ctx) []api.Link { return both[api.Link]() },
		Speed:    func(ctx) []float64 { return []float64{1} },
		Network:  func(ctx) api.Network { return filled[api.Network](hidden) },
		Settings: func() (api.Settings, error) { return filled[api.Settings](hidden), nil },
		LogOf: func(ctx, *cluster.Node, string, int) (api.Log, error) {
			return filled[api.Log](hidden), nil
		},
		DiagnosticsOf: func(ctx, *cluster.Node) (api.Diagnostics, error) {
			return filled[api.Diagnostics](hidden), nil
		},
		ClusterConfig: ClusterConfig{
			Show:  func(ctx) api.ClusterConfig { return filled[api.ClusterConfig](hidden) },
			Name:  func(_ cluster.Settings, s cluster.Setting) (string, error) { return s.Name, nil },
			Check: func(cluster.Settings) error { return nil },
		},
		SettingsOf: func(ctx, *cluster.Node) (api.Settings, error) {
			return filled[api.Settings](hidden), nil
		},
		Pull: func(_ ctx, model string, _ api.Download, progress func([]byte) error) error {
			if progress != nil {
				_ = progress([]byte(`{"status":"waiting for ` + hidden + `","more":"` + hidden + `"}`)) // a recorder takes everything
			}
			return n.change("pull " + model)
		},
		Place: func(_ ctx, model string, _ api.Placement) (api.PlacementNotes, error) {
			return api.PlacementNotes{LeftOut: both[api.LeftOut](), Warning: both[api.LeftOut]()[1].Why}, n.change("place " + model)
		},
		CancelPull:   func(_ ctx, model string) error { return n.change("cancel the pull of " + model) },
		CheckUpdates: func(ctx, []string, bool) ([]api.Update, error) { return nil, nil },
		Update: func(ctx, api.UpdateRequest, func(api.UpdateProgress) error) ([]api.Update, error) {
			return nil, n.change("update")
		},
		Delete:             func(_ ctx, model string) ([]string, error) { return []string{"y"}, n.change("delete " + model) },
		Cancel:             func(id string) bool { return n.change("cancel request "+id) == nil },
		CancelTransfer:     func(_ ctx, id string) error { return n.change("cancel transfer " + id) },
		Apply:              func(_ ctx, c cluster.Command) error { return n.change(c.Kind()) },
		TransferLeadership: func(ctx, cluster.NodeID) error { return n.change("lead") },
		Join:               func(ctx, string, []string) error { return n.change("join") },
		Lend:               func(ctx, api.Lend) error { return n.change("lend") },
		SetOwnerValue:      func(ctx, string, *string) error { return n.change("set an owner's value") },
		PrepareReverseJoin: func(ctx, string) (string, func(cluster.JoinToken), error) { return "", nil, errors.New("no such host") },
		Addrs:              func(context.Context) ([]string, error) { return []string{"/ip4/192.0.2.1/tcp/11436/p2p/x"}, nil },
		Reachable:          func() []string { return []string{"http://192.0.2.1:11435"} },
		WakeVoters:         func(ctx) {}, CatchUp: func(ctx) error { return nil },
	})
	n.control.Register(n)
	return n
}

func (n *talkative) ask(who cluster.Caller, request, body string) (status int, text string) {
	method, path, _ := strings.Cut(request, " ")
	w := httptest.NewRecorder()
	n.ServeHTTP(w, httptest.NewRequestWithContext(cluster.WithCaller(context.Background(), who), method, path, strings.NewReader(body)))
	return w.Code, w.Body.String()
}

// TestNoRouteShowsOtherModels also asks the routes that package access closes to such a key.
func TestNoRouteShowsOtherModels(t *testing.T) {
	n := newTalkative()
	for _, pattern := range n.patterns {
		for _, id := range []string{"x", "y", "x-x"} {
			request := strings.NewReplacer("{node}", id, "{id}", id, "{model}", "llama3").Replace(pattern)
			if !strings.HasPrefix(request, "GET ") {
				continue
			}
			if _, text := n.ask(ann, request, ""); strings.Contains(text, hidden) {
				t.Errorf("%s: %s", request, text)
			}
		}
	}
	for _, path := range strings.Fields("nodes nodes/x cluster/status models requests transfers faults usage history") {
		if status, text := n.ask(ann, "GET /api/v1/"+path, ""); status != 200 || !strings.Contains(text, "llama3") {
			t.Errorf("%s lacks her own model: %d %s", path, status, text)
		}
		if _, text := n.ask(cluster.Caller{}, "GET /api/v1/"+path, ""); !strings.Contains(text, hidden) {
			t.Errorf("%s hides a model from everybody: %s", path, text)
		}
	}
	if text := string(marshal(filled[cluster.Explanation]("llama3").For(ann))); strings.Contains(text, hidden) || !strings.Contains(text, `"node":"x"`) {
		t.Errorf("an explanation: %s", text)
	}
}

func TestTheFeedShowsNoOtherModels(t *testing.T) {
	var got []string
	for _, topic := range newTalkative().control.feed.topics {
		for topic.value(t.Context()) == nil { // each call waits a moment for the first value
		}
		data := topic.valueFor(t.Context(), ann)
		if strings.Contains(string(data), hidden) {
			t.Errorf("%s: %s", topic.name, data)
		}
		if data != nil {
			got = append(got, topic.name)
		}
	}
	if want := strings.Fields("nodes models requests transfers faults links speed"); !slices.Equal(got, want) {
		t.Errorf("the page gets %v, want %v", got, want)
	}
}

func TestAKeyForSomeModelsChangesOnlyThese(t *testing.T) {
	n := newTalkative()
	for _, n.err = range []error{nil, errors.New(hidden), &api.Error{Code: api.CodeConflict, Message: hidden, Hint: hidden}} {
		n.changes = nil
		for _, of := range [][2]string{{"llama3", "x"}, {"other", "y"}} {
			for _, call := range [][2]string{
				{"POST /api/v1/models/" + of[0] + "/download", "{}"},
				{"POST /api/v1/models/" + of[0] + "/download", `{"stream":true}`},
				{"PUT /api/v1/models/" + of[0] + "/placement", "{}"},
				{"DELETE /api/v1/models/" + of[0], ""},
				{"DELETE /api/v1/requests/" + of[1], ""},
				{"DELETE /api/v1/transfers/" + of[1], ""},
			} {
				status, text := n.ask(ann, call[0], call[1])
				if strings.Contains(text, hidden) || n.err == nil && (status < 300) != (of[0] == "llama3") {
					t.Errorf("%s: %d %s", call[0], status, text)
				}
			}
		}
		want := []string{"pull llama3", "pull llama3", "place llama3", "delete llama3", "cancel request x", "cancel transfer x"}
		if !slices.Equal(n.changes, want) {
			t.Errorf("changed %q, want %q", n.changes, want)
		}
	}
}

func TestAKeyForSomeModelsPullsOnlyFromRegistriesThatItMayTrust(t *testing.T) {
	for pattern, want := range map[string]int{"*coder*": 403, "box.example/*": 202} {
		n, who := newTalkative(), cluster.Caller{User: "ann", Role: cluster.RoleOperator, Models: []string{pattern}}
		status, text := n.ask(who, "POST /api/v1/models/box.example%2Fa%2Fcoder/download", "{}")
		if status != want || (len(n.changes) > 0) != (want == 202) {
			t.Errorf("a key for %s: %d %s, after %q", pattern, status, text, n.changes)
		}
	}
}

func TestUnknownParametersAreIgnored(t *testing.T) {
	n := newTalkative()
	for _, pattern := range n.patterns {
		if request := strings.NewReplacer("{", "", "}", "").Replace(pattern); strings.HasPrefix(request, "GET ") {
			want, _ := n.ask(cluster.Caller{}, request, "")
			if got, text := n.ask(cluster.Caller{}, request+"?_=1&nocache", ""); got != want {
				t.Errorf("%s: %d, want %d: %s", request, got, want, text)
			}
		}
	}
	_, backup := n.ask(cluster.Caller{}, "POST /api/v1/backup", "")
	if status, text := n.ask(cluster.Caller{}, "POST /api/v1/restore?_=1&dry_run=true", backup); status != 200 {
		t.Errorf("restore: %d %s", status, text)
	}
}

func TestTrustedProgramsGetWhatTheyGotBeforeThereWereKeys(t *testing.T) {
	n, trusted := newTalkative(), cluster.Caller{Trusted: true}
	if status, text := n.ask(cluster.Caller{}, "POST /api/v1/nodes/x/drain", ""); status != 409 || !strings.Contains(text, "access.mode: trusted") {
		t.Errorf("the last copy, without trust: %d %s", status, text)
	}
	if status, text := n.ask(trusted, "POST /api/v1/nodes/x/drain", ""); status != 200 {
		t.Errorf("the last copy: %d %s", status, text)
	}
	for body, want := range map[string]string{`{"ttl":"1h"}`: `"uses":1000,`, `{"uses":2}`: `"uses":2,`} {
		if _, text := n.ask(trusted, "POST /api/v1/tokens", body); !strings.Contains(text, want) {
			t.Errorf("a token for %s: %s", body, text)
		}
	}
}
