package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// keeper is a Models that notes what it is told.
type keeper struct {
	mu   sync.Mutex
	said []string
	err  error
	says []string // records of a pull, before err
	// goesOn: a pull does not end by itself.
	goesOn bool
	kept   []string // where users' replicas of a deleted model stay
}

func (k *keeper) Valid(name string) bool { return !strings.Contains(name, " ") }

func (k *keeper) CanPullInstead(context.Context, string) bool { return false }

func (k *keeper) PostponeDeletions(context.Context) (release func()) { return func() {} }

func (k *keeper) Pull(ctx context.Context, req PullRequest, progress func([]byte) error) error {
	k.said = append(k.said, fmt.Sprintf("pull %s%s %v", req.Name, req.Runner, req.Insecure))
	for _, record := range k.says {
		if err := progress([]byte(record)); err != nil {
			return err
		}
	}
	if k.goesOn {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	return k.err
}

func (*keeper) NoteUse(string) {}

func (k *keeper) MadeHere(ctx context.Context, _, made cluster.Model, speaksFor cluster.NodeID) error {
	if speaksFor != "a" {
		k.said = append(k.said, fmt.Sprintf("made %s for a peer: %s", made.Name, made.Digest))
		return nil
	}
	return k.MadeOn(ctx, "a", made)
}

func (k *keeper) MadeOn(_ context.Context, on cluster.NodeID, made cluster.Model) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.said = append(k.said, fmt.Sprintf("made %s on %s: %s, %d", made.Name, on, made.Digest, made.Size))
	return k.err
}

func (k *keeper) FetchBase(_ context.Context, base cluster.Replica, _ func([]byte) error) (func(), error) {
	k.said = append(k.said, "fetch "+base.Model.Name+" from "+base.Node.Name)
	return func() {}, k.err
}

func (k *keeper) Delete(_ context.Context, name string) ([]string, error) {
	k.said = append(k.said, "delete "+name)
	return k.kept, k.err
}

// holding picks the first node that holds the model of the request, if it names one.
type holding struct{ inOrder }

func (h holding) Acquire(ctx context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	for _, n := range h.inOrder {
		if _, holds := n.Model(r.Canonical); !holds && r.Model != "" {
			tried = append(slices.Clone(tried), n.Main().ID())
		}
	}
	return h.inOrder.Acquire(ctx, r, tried)
}

func TestAPullIsTheClustersAffair(t *testing.T) {
	pulling, success := `{"status":"pulling manifest"}`, `{"status":"success"}`
	const warned = `{"status":"success","warning":"it may not be the newest"}`
	for what, tc := range map[string]struct {
		says           []string
		err            error
		body           string
		code           int
		response, said string
		own            bool // the own engine is asked
	}{
		"in a stream":                   {[]string{pulling, success}, nil, `{"model":"X"}`, 200, pulling + "\n" + success + "\n", "pull X false", false},
		"whole":                         {[]string{pulling, success}, nil, `{"name":"x","insecure":true,"stream":false}`, 200, success, "pull x true", false},
		"whole, with a warning":         {[]string{pulling, warned}, nil, `{"model":"x","stream":false}`, 200, warned, "pull x false", false},
		"of a variant":                  {[]string{success}, nil, `{"model":"x","runner":"mlx","stream":false}`, 200, success, "pull xmlx false", false},
		"that fails on its way":         {[]string{pulling}, errors.New("no room"), `{"model":"x"}`, 200, pulling + "\n" + `{"error":"no room"}` + "\n", "pull x false", false},
		"that fails, whole":             {[]string{pulling}, errors.New("no room"), `{"model":"x","stream":false}`, 500, `{"error":"no room"}`, "pull x false", false},
		"of what is no name":            {nil, nil, `{"model":"x y"}`, 400, `{"error":"invalid model name"}`, "", false},
		"of the cloud's":                {nil, nil, `{"model":"x:cloud"}`, 200, "engine", "", true},
		"that an Ollama would not read": {nil, nil, `{"model":"x","insecure":"yes"}`, 200, "engine", "", true},
		"of a node that is no member":   {nil, cluster.ErrNotMember, `{"model":"x"}`, 200, "engine", "pull x false", true},
	} {
		t.Run(what, func(t *testing.T) {
			nodes, asked := testNodes("a", "b"), ""
			g := newGateway(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
				asked += node
				return respond(200, "engine"), nil
			})
			k := keeper{says: tc.says, err: tc.err}
			g.deps.Models = &k
			mux := http.NewServeMux()
			g.Register(mux)
			w := do(mux, "POST", "/api/pull", tc.body)
			if w.Code != tc.code || w.Body.String() != tc.response || strings.Join(k.said, ", ") != tc.said || (asked == "a") != tc.own {
				t.Errorf("%d %q, %q, engines asked %q", w.Code, w.Body, k.said, asked)
			}
		})
	}
}

func TestAPullThatIsEndedTellsWhy(t *testing.T) {
	for what, tc := range map[string]struct {
		body, deadline string
		cancel         bool
		code           int
		response       string
	}{
		"by an operator, in a stream":     {`{"model":"x"}`, "", true, 200, `{"error":"the request was cancelled by an operator"}`},
		"by an operator, whole":           {`{"model":"x","stream":false}`, "", true, 503, `{"error":"the request was cancelled by an operator"}`},
		"by its deadline, in a stream":    {`{"model":"x"}`, "1s", false, 200, `{"error":"the request's deadline passed before the pull finished"}`},
		"by its deadline, whole":          {`{"model":"x","stream":false}`, "1s", false, 504, `{"error":"the request's deadline passed before the response began"}`},
		"by the client, who sees no more": {`{"model":"x"}`, "gone", false, 200, `{"status":"pulling manifest"}`},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := testNodes("a")
				g := newGateway(t, inOrder(nodes), nodes, nil)
				g.deps.Models = &keeper{says: []string{`{"status":"pulling manifest"}`}, goesOn: true}
				mux := http.NewServeMux()
				g.Register(mux)
				ctx, leave := context.WithCancel(t.Context())
				r := httptest.NewRequestWithContext(ctx, "POST", "/api/pull", strings.NewReader(tc.body))
				r.Header.Set("X-Request-Id", "p")
				switch {
				case tc.cancel:
					time.AfterFunc(time.Second, func() { g.Cancel("p") })
				case tc.deadline == "gone":
					time.AfterFunc(time.Second, leave)
				default:
					r.Header.Set("X-Deadline", tc.deadline)
				}
				w := httptest.NewRecorder()
				mux.ServeHTTP(w, r)
				lines := strings.Split(strings.TrimSpace(w.Body.String()), "\n")
				if w.Code != tc.code || lines[len(lines)-1] != tc.response {
					t.Errorf("%d %q", w.Code, w.Body)
				}
				leave()
			})
		})
	}
}

func TestWhatIsMadeIsTold(t *testing.T) {
	before, after := testNodes("a", "b"), testNodes("a", "b")
	before[1].Models = append(before[1].Models, cluster.Model{Name: "base", Digest: "5"})
	after[1].Models = append(after[1].Models, cluster.Model{Name: "base", Digest: "5"}, cluster.Model{Name: "new", Digest: "7", Size: 9})
	after[0].Models = append(after[0].Models, cluster.Model{Name: "new", Digest: "7", Size: 9})
	for what, tc := range map[string]struct {
		path, body, asked, said string
	}{
		"created on the asked node":           {"/api/create", `{"model":"new","from":"m"}`, "a", "made new on a: 7, 9"},
		"created of files that were sent":     {"/api/create", `{"model":"new","from":"base","files":{}}`, "a", "made new on a: 7, 9"},
		"created from another node's base":    {"/api/create", `{"model":"new","from":"Base:latest"}`, "a", "fetch base from b, made new on a: 7, 9"},
		"created as it was":                   {"/api/create", `{"model":"m","from":"n"}`, "a", ""},
		"created of files in capitals":        {"/api/create", `{"model":"new","from":"base","Files":{}}`, "a", "made new on a: 7, 9"},
		"created from the last of two":        {"/api/create", `{"model":"new","from":"m","From":"base"}`, "a", "fetch base from b, made new on a: 7, 9"},
		"copied":                              {"/api/copy", `{"source":"m","destination":"new"}`, "a", "made new on a: 7, 9"},
		"copied to the last of two":           {"/api/copy", `{"source":"m","destination":"n","Destination":"new"}`, "a", "made new on a: 7, 9"},
		"nothing, by one that makes no model": {"/api/show", `{"model":"m"}`, "a", ""},
	} {
		t.Run(what, func(t *testing.T) {
			var mu sync.Mutex
			var asked []string
			var now atomic.Pointer[cluster.View]
			now.Store(cluster.NewView("a", time.Time{}, before))
			g := newGateway(t, holding{before}, before, func(node string, _ *http.Request) (*http.Response, error) {
				mu.Lock()
				defer mu.Unlock()
				asked = append(asked, node)
				return respond(200, "{}"), nil
			})
			g.deps.View = now.Load
			g.deps.Refresh = func(context.Context, cluster.Target) { now.Store(cluster.NewView("a", time.Time{}, after)) }
			var k keeper
			g.deps.Models = &k
			mux := http.NewServeMux()
			g.Register(mux)
			if w := do(mux, "POST", tc.path, tc.body); w.Code != 200 {
				t.Fatalf("%d %s", w.Code, w.Body)
			}
			slices.Sort(asked)
			slices.Sort(k.said)
			if strings.Join(asked, "") != tc.asked || strings.Join(k.said, ", ") != tc.said {
				t.Errorf("asked %q, told %q", asked, k.said)
			}
		})
	}
}

func TestACopyWithoutADestinationIsRefusedBeforeAnyNodeIsAsked(t *testing.T) {
	h := testGateway(t, func(node string, _ *http.Request) (*http.Response, error) {
		t.Errorf("%s is asked", node)
		return respond(200, ""), nil
	})
	for _, body := range []string{`{"source":"m"}`, `{"source":"m","destination":""}`, `{"source":"m","destination":5}`} {
		if w := do(h, "POST", "/api/copy", body); w.Code != 400 || w.Body.String() != `{"error":"destination \"\" is invalid"}` {
			t.Errorf("%s: %d %s", body, w.Code, w.Body)
		}
	}
}

func TestAModelIsCreatedOnTheEntryNodeIfThatCanRunIt(t *testing.T) {
	const noRoom = "a user has a model named 'mario' that must stay, so it can only be created from 'big' on this node, " +
		"which cannot get the base model (no room)"
	for what, tc := range map[string]struct {
		name, asked, said string
		err               error
		memory            int64
	}{
		"a new name":        {name: "new", asked: "a", said: "fetch big from b"},
		"too little memory": {name: "copy", asked: "b", memory: 1 << 30},
		"too little memory, and the name is here":  {name: "mario", asked: "a", said: "fetch big from b", memory: 1 << 30},
		"too little memory, and the name is there": {name: "big", asked: "a", said: "fetch big from b", memory: 1 << 30},
		"too little memory for the KV cache":       {name: "copy", asked: "b", memory: 3 << 30},
		"the base cannot be sent":                  {name: "new", asked: "b", said: "fetch big from b", err: errors.New("no room")},
		"the base cannot be sent to the name":      {name: "mario", said: "fetch big from b", err: errors.New("no room")},
	} {
		for path, body := range map[string]string{"/api/create": `{"model":"%s","from":"big"}`, "/api/copy": `{"source":"big","destination":"%s"}`} {
			nodes, asked := testNodes("a", "b"), ""
			nodes[0].Models = append(nodes[0].Models, cluster.Model{Name: "mario", Digest: "5"}, cluster.Model{Name: "copy", Digest: "6", Placed: true})
			footprint := &cluster.Footprint{Weights: 2 << 30, PerToken: 1 << 20}
			nodes[1].Models = append(nodes[1].Models, cluster.Model{Name: "big", Digest: "7", Size: 2 << 30, Footprint: footprint})
			nodes[0].Memory.Total = tc.memory
			g := newGateway(t, inOrder(nodes), nodes, func(node string, _ *http.Request) (*http.Response, error) {
				asked += node
				return respond(200, ""), nil
			})
			agreeOn(g, "copy", "6")
			k := keeper{err: tc.err}
			g.deps.Models = &k
			mux := http.NewServeMux()
			g.Register(mux)
			w := do(mux, "POST", path, fmt.Sprintf(body, tc.name))
			refused := w.Code == 409 && strings.Contains(w.Body.String(), noRoom)
			if refused != (tc.asked == "") || asked != tc.asked || strings.Join(k.said, ", ") != tc.said {
				t.Errorf("%s, %s: %d %s, asked %q, told %q", what, path, w.Code, w.Body, asked, k.said)
			}
		}
	}
}

func TestADeletionIsTheClustersAffair(t *testing.T) {
	for what, tc := range map[string]struct {
		err   error
		kept  []string
		model string
		code  int
		body  string
		asked string
	}{
		"done":                               {nil, nil, "m", 200, "", ""},
		"that other people's copies outlive": {nil, []string{"b", "c"}, "m", 200, "", ""},
		"of what is only elsewhere, in part": {nil, []string{"b", "c"}, "y", 200, "", ""},
		"of what only other people have":     {cluster.ErrTheirs, nil, "m", 409, `{"error":"` + cluster.ErrTheirs.Error() + `"}`, ""},
		"that cannot be agreed on":           {cluster.ErrNoQuorum, nil, "m", 503, `{"error":"no quorum"}`, ""},
		"that failed on a node":              {errors.New("failed on b: no"), nil, "m", 502, `{"error":"failed on b: no"}`, ""},
		"of what nobody has":                 {cluster.ErrUnknownModel, nil, "x", 404, `{"error":"model 'x' not found"}`, "a"},
		"on a node that is no member":        {cluster.ErrNotMember, nil, "m", 200, "", "a"},
	} {
		var mu sync.Mutex
		var asked []string
		nodes := testNodes("a", "b")
		g := newGateway(t, inOrder(nodes), nodes, func(node string, _ *http.Request) (*http.Response, error) {
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, node)
			if tc.model == "x" {
				return respond(404, `{"error":"model 'x' not found"}`), nil
			}
			return respond(200, ""), nil
		})
		k := keeper{err: tc.err, kept: tc.kept}
		g.deps.Models = &k
		mux := http.NewServeMux()
		g.Register(mux)
		w := do(mux, "DELETE", "/api/delete", `{"model":"`+tc.model+`"}`)
		slices.Sort(asked)
		if w.Code != tc.code || w.Body.String() != tc.body || w.Header().Get("X-Ollamamax-Kept") != strings.Join(tc.kept, ",") || strings.Join(asked, "") != tc.asked || !slices.Equal(k.said, []string{"delete " + tc.model}) {
			t.Errorf("%s: %d %s, asked %q, told %q", what, w.Code, w.Body, asked, k.said)
		}
	}
}

func TestAnEngineIsLookedAtAnewOnlyForWhatItMayHaveLoaded(t *testing.T) {
	for body, want := range map[string]int{
		`{"model":"m","prompt":"x","stream":false}`:              0, // it is loaded already
		`{"model":"n","prompt":"x","stream":false}`:              1,
		`{"model":"big:cloud","prompt":"x","stream":false}`:      0,
		`{"model":"big:120b-cloud","prompt":"x","stream":false}`: 0,
	} {
		nodes := testNodes("a")
		g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
		looked := 0
		g.deps.Refresh = func(context.Context, cluster.Target) { looked++ }
		mux := http.NewServeMux()
		g.Register(mux)
		if w := do(mux, "POST", "/api/generate", body); w.Code != 200 || looked != want {
			t.Errorf("%s: %d, looked %d times, want %d", body, w.Code, looked, want)
		}
	}
}

func TestALoadEndsOnlyWhenASlowNodeListsTheModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, listed := testNodes("a"), false
		g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
		g.deps.Refresh = func(ctx context.Context, _ cluster.Target) {
			time.Sleep(time.Second)
			listed = ctx.Err() == nil
		}
		mux := http.NewServeMux()
		g.Register(mux)
		w := do(mux, "POST", "/api/generate", `{"model":"n"}`)
		if w.Code != 200 || !listed {
			t.Errorf("the status is %d, and /api/ps lists the model: %t", w.Code, listed)
		}
	})
}

func TestAnotherNodesClientChangesNothingThatUsersHerePutThere(t *testing.T) {
	nodes, after := testNodes("a"), testNodes("a")
	nodes[0].Models = append(nodes[0].Models, cluster.Model{Name: "spare", Digest: "5", Placed: true})
	after[0].Models = append(after[0].Models, cluster.Model{Name: "new", Digest: "7"})
	for what, tc := range map[string]struct {
		method, path, body, said string
		refused                  bool
	}{
		"delete":                    {"DELETE", "/api/delete", `{"model":"M:latest"}`, "", true},
		"delete the cluster's copy": {"DELETE", "/api/delete", `{"model":"spare"}`, "", true},
		"copy over the cluster's":   {"POST", "/api/copy", `{"source":"m","destination":"spare"}`, "", true},
		"copy over it":              {"POST", "/api/copy", `{"source":"spare","destination":"m"}`, "", true},
		"copy over it, in capitals": {"POST", "/api/copy", `{"source":"spare","Destination":"m"}`, "", true},
		"copy over it, said twice":  {"POST", "/api/copy", `{"source":"spare","destination":"x","destination":"m"}`, "", true},
		"create it, said twice":     {"POST", "/api/create", `{"model":"m","model":null,"from":"spare"}`, "", true},
		"pull in its place":         {"POST", "/api/pull", `{"model":"m"}`, "", true},
		"copy":                      {"POST", "/api/copy", `{"source":"m","destination":"new"}`, "made new for a peer: 7", false},
		"create in its place":       {"POST", "/api/create", `{"model":"m","from":"spare"}`, "", true},
		"ask":                       {"POST", "/api/show", `{"model":"m"}`, "", false},
	} {
		asked := false
		var now atomic.Pointer[cluster.View]
		now.Store(cluster.NewView("a", time.Time{}, nodes))
		g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) { asked = true; return respond(200, "{}"), nil })
		g.deps.View = now.Load
		g.deps.Refresh = func(context.Context, cluster.Target) {
			if asked {
				now.Store(cluster.NewView("a", time.Time{}, after))
			}
		}
		var k keeper
		g.deps.Models = &k
		mux := http.NewServeMux()
		g.RegisterPeerRoutes(mux)
		w := do(mux, tc.method, tc.path, tc.body)
		if refused := w.Header().Get(RefusedHeader) != ""; refused != tc.refused || asked == tc.refused || strings.Join(k.said, ", ") != tc.said {
			t.Errorf("%s: %d %s, asked %v, told %q", what, w.Code, w.Body, asked, k.said)
		}
	}
}

func TestADeletionNamesAnAddedEngineThatKeepsTheModel(t *testing.T) {
	nodes := testNodes("a", "b")
	added := &cluster.Engine{Name: "second", Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady}
	nodes[1].OtherEngines = []cluster.EngineState{{Engine: added, Models: nodes[1].Models}}
	g := newGateway(t, inOrder(nodes), nodes, nil)
	g.deps.Models = &keeper{}
	mux := http.NewServeMux()
	g.Register(mux)
	if w := do(mux, "DELETE", "/api/delete", `{"model":"m"}`); w.Code != 200 || w.Header().Get("X-Ollamamax-Kept") != "b/second" {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
