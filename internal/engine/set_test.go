package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// openAIServer serves one model. It asks for a key unless that is "". A response stays open until its client closes it.
func openAIServer(t *testing.T, key string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case key != "" && r.Header.Get("Authorization") != "Bearer "+key:
			http.Error(w, `{"error":"no key"}`, http.StatusUnauthorized)
		case strings.HasSuffix(r.URL.Path, "/v1/models"):
			io.WriteString(w, `{"data":[{"id":"m","owned_by":"vllm"}]}`)
		case r.URL.Path == "/v1/chat/completions" && r.URL.RawQuery == "long":
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		default:
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// openSet returns a running Set without a main engine, and a function that stops it.
func openSet(t *testing.T, dir string, listed ...Other) (*Set, func()) {
	t.Helper()
	s, err := OpenSet(Config{Kind: cluster.NoEngine}, listed, Deps{Log: slog.New(slog.DiscardHandler), DataDir: dir, Changed: func() {}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	stop := func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return s, stop
}

func namesOf(s *Set) (names []string) {
	for _, e := range s.Others() {
		names = append(names, e.Engine.Name)
	}
	return names
}

func TestAnAddedEngineAndItsKeySurviveARestart(t *testing.T) {
	dir, address := t.TempDir(), openAIServer(t, "sesame")
	s, stop := openSet(t, dir)
	name, err := s.Add(t.Context(), Other{URL: strings.TrimPrefix(address, "http://") + "/v1/", APIKey: "sesame"})
	if want := "vllm-" + address[strings.LastIndex(address, ":")+1:]; err != nil || name != want {
		t.Fatalf("the name is %q, want %q: %v", name, want, err)
	}
	if e := s.Others()[0]; e.Engine.Condition != cluster.EngineReady || len(e.Models) != 1 || e.Engine.Site.Machine == "" {
		t.Errorf("when Add returns: %+v, %+v", e, e.Engine)
	}
	stop()
	s, _ = openSet(t, dir)
	if len(s.Others()) != 1 || len(s.Others()[0].Models) != 1 {
		t.Fatalf("before the engine is asked: %+v", s.Others())
	}
	s.RefreshAttached(t.Context())
	if e := s.Others()[0].Engine; e.Condition != cluster.EngineReady {
		t.Errorf("after the restart: %+v", e)
	}
}

func TestAnEngineThatCannotBeAddedChangesNothing(t *testing.T) {
	dir, first, other := t.TempDir(), openAIServer(t, ""), openAIServer(t, "")
	const gone = "http://127.0.0.1:1" // the port of a closed server may go to the next one
	s, _ := openSet(t, dir, Other{Name: "first", URL: first})
	for name, tc := range map[string]struct {
		wish Other
		want error
	}{
		"another spelling of its address": {Other{URL: strings.Replace(first, "http://127.0.0.1", "LOCALHOST", 1) + "/v1"}, ErrConflict},
		"a name that is taken":            {Other{Name: "First", URL: other}, ErrConflict},
		"a path as its name":              {Other{Name: "../x", URL: other}, ErrInvalid},
		"the main engine's name":          {Other{Name: "main", URL: other}, ErrInvalid},
		"no address":                      {Other{}, ErrInvalid},
		"another scheme":                  {Other{URL: "ftp://ann:sesame@127.0.0.1:1"}, ErrInvalid},
		"a key of two lines":              {Other{URL: other, APIKey: "sesame\nx"}, ErrInvalid},
		"too many slots":                  {Other{URL: other, Slots: maxSlots + 1}, ErrInvalid},
		"a wrong key":                     {Other{URL: openAIServer(t, "other"), APIKey: "sesame"}, ErrKeyRefused},
		"an engine that is down":          {Other{URL: gone}, ErrNotListening},
	} {
		if _, err := s.Add(t.Context(), tc.wish); !errors.Is(err, tc.want) || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, AddedFile)); err == nil || !slices.Equal(namesOf(s), []string{"first"}) {
		t.Errorf("the engines are %q, and the file: %v", namesOf(s), err)
	}
	if err := s.Remove("first"); !errors.Is(err, ErrConflict) {
		t.Errorf("removing an engine of the settings: %v", err)
	}
}

func TestANodeTakesOnlySoManyEngines(t *testing.T) {
	s, _ := openSet(t, t.TempDir())
	proxy := openAIServer(t, "")
	for i := range cluster.MaxOtherEngines + 1 {
		_, err := s.Add(t.Context(), Other{URL: fmt.Sprint(proxy, "/", i)}) // all would have the same default name
		if full := i == cluster.MaxOtherEngines; full != errors.Is(err, ErrConflict) || !full && err != nil {
			t.Fatalf("engine %d: %v", i+1, err)
		}
	}
}

func TestARemovedEngineEndsItsResponses(t *testing.T) {
	s, _ := openSet(t, t.TempDir())
	if _, err := s.Add(t.Context(), Other{Name: "x", URL: openAIServer(t, "")}); err != nil {
		t.Fatal(err)
	}
	ask := func() (*http.Response, error) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://x/v1/chat/completions?long", nil)
		return s.RoundTrip(r)
	}
	running, err := ask()
	if err != nil || s.Busy("x") != 1 || s.Busy("") != 0 {
		t.Fatalf("%d and %d are busy: %v", s.Busy("x"), s.Busy(""), err)
	}
	removed := s.members.Load().serving[0]
	if err := s.Remove("x"); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(); !neverSent(err) {
		t.Errorf("a new request: %v", err)
	}
	if s.Idle() || s.AllBusy() != 1 || len(s.Others()) != 0 {
		t.Errorf("the answer does not count: %d are busy, of the engines %q", s.AllBusy(), namesOf(s))
	}
	running.Body.Close()
	<-removed.ended
	if _, err := os.Stat(removed.deps.DataDir); err == nil || !s.Idle() || len(s.members.Load().all) > 0 {
		t.Errorf("something is left of the engine: %v", err)
	}
}

func TestADamagedListOfAddedEnginesIsNamedAndKept(t *testing.T) {
	const damaged = `[{"name":"x","api_key":"sesame`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, AddedFile), []byte(damaged), 0o600); err != nil {
		t.Fatal(err)
	}
	s, _ := openSet(t, dir, Other{Name: "listed", URL: openAIServer(t, "")})
	if problems := s.Problems(); len(problems) != 1 || !strings.Contains(problems[0], AddedFile) || len(s.Others()) != 1 {
		t.Errorf("%q, with the engines %q", problems, namesOf(s))
	}
	if _, err := s.Add(t.Context(), Other{Name: "new", URL: openAIServer(t, "")}); err != nil || s.Problems() != nil {
		t.Errorf("%v, %q", err, s.Problems())
	}
	if kept, _ := os.ReadFile(filepath.Join(dir, AddedFile+".damaged")); string(kept) != damaged {
		t.Errorf("of the damaged file is left: %q", kept)
	}
}

func TestTheSettingsWinOverAnAddedEngine(t *testing.T) {
	s, _ := openSet(t, t.TempDir())
	address := openAIServer(t, "")
	if _, err := s.Add(t.Context(), Other{Name: "added", URL: address}); err != nil {
		t.Fatal(err)
	}
	s.Configure([]Other{{Name: "listed", URL: address}})
	if !slices.Equal(namesOf(s), []string{"listed"}) || len(s.Problems()) != 1 {
		t.Errorf("the engines are %q: %q", namesOf(s), s.Problems())
	}
	s.Configure(nil)
	if !slices.Equal(namesOf(s), []string{"added"}) || s.Problems() != nil {
		t.Errorf("without the entry the engines are %q: %q", namesOf(s), s.Problems())
	}
}

func TestAnEngineThatReadsTheMainEnginesFolderLearnsOfAChangeAtOnce(t *testing.T) {
	main, gpu, own := newBox(t, anOllama), newBox(t, anOllama), newBox(t, anOllama)
	others := []Other{{Name: "card", Command: "ollama"}, {Name: "own", Command: "ollama", ModelsDir: t.TempDir()}}
	s, err := OpenSet(Config{URL: main.URL, ModelsDir: t.TempDir()}, others, Deps{Log: slog.New(slog.DiscardHandler), Changed: func() {}, DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	for name, at := range map[string]*box{"card": gpu, "own": own} { // as if they had been started
		s.find(name).baseURL.Store(&url.URL{Scheme: "http", Host: at.Listener.Addr().String()})
		s.Refresh(t.Context(), name)
		at.requests()
	}
	s.Refresh(t.Context(), "")
	if asked, _ := gpu.requests(); len(asked) > 0 {
		t.Errorf("nothing has changed, and the main engine waits for %q", asked)
	}
	for _, at := range []*box{main, gpu} {
		at.run(anOllama.with("/api/tags", `{"models":[]}`))
	}
	s.Refresh(t.Context(), "")
	if asked, _ := own.requests(); len(s.Others()[0].Models) > 0 || len(asked) > 0 {
		t.Errorf("after a deletion it has %+v, and the engine with another folder was asked %q", s.Others()[0].Models, asked)
	}
}

func TestEndOrphansFindsTheRecordsOfAllEngines(t *testing.T) {
	dir := t.TempDir()
	records := []string{recordPath(dir), recordPath(filepath.Join(dir, OthersFolder, "card"))}
	for _, record := range records {
		if err := errors.Join(os.MkdirAll(filepath.Dir(record), 0o700), os.WriteFile(record, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	err := EndOrphans(dir, slog.New(slog.DiscardHandler))
	for _, record := range records {
		if _, missing := os.Stat(record); err != nil || missing == nil {
			t.Errorf("%s is left: %v", record, err)
		}
	}
}

func TestABoxThatTakesNoConnectionIsDownAndASlowOneIsNot(t *testing.T) {
	dialing, reading := &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}, &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}
	for name, tc := range map[string]struct {
		err     error
		silence time.Duration
		machine string
		busy    bool
		want    cluster.EngineCondition
	}{
		"switched off":                {dialing, time.Hour, "", false, cluster.EngineDown},
		"for a moment":                {dialing, silentAfter, "", false, cluster.EngineSilent},
		"it only answers late":        {reading, time.Hour, "", false, cluster.EngineSilent},
		"it works on a long prompt":   {dialing, time.Hour, "", true, cluster.EngineSilent},
		"this machine is switched on": {dialing, time.Hour, "here", false, cluster.EngineSilent},
	} {
		e := added(t, Config{URL: openAIServer(t, "")}, Deps{})
		e.Refresh(t.Context())
		if tc.busy {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://x/v1/chat/completions?long", nil)
			resp, err := e.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
		}
		e.resolvedSite.Store(&cluster.Site{Machine: tc.machine})
		e.lastHeardAt.Add(-int64(tc.silence))
		if got := e.statusAfterFailure(e.Status(), tc.err); got == nil || got.Engine.Condition != tc.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestAStartedEngineWithItsOwnModelsHasAFolderForItsRecord(t *testing.T) {
	deps := Deps{Log: slog.New(slog.DiscardHandler), Changed: func() {}, DataDir: t.TempDir()}
	s, err := OpenSet(Config{}, []Other{{Name: "own", Command: "ollama", ModelsDir: t.TempDir()}}, deps)
	if err != nil {
		t.Fatal(err)
	}
	e := s.find("own")
	if _, err := e.command("127.0.0.1:1"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(recordPath(e.deps.DataDir), nil, 0o600); err != nil {
		t.Error(err)
	}
}
