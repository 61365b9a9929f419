package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// crowdedTop shows 31 machines, and as many problems, requests and models.
func crowdedTop() *top {
	s, now := &top{width: 80, height: 24}, time.Now()
	s.status.receivedAt, s.faults.receivedAt, s.requests.receivedAt, s.models.receivedAt = now, now, now, now
	since := time.Date(2025, 6, 1, 12, 0, 0, 0, time.Local)
	request := api.Request{Caller: "ann", Why: "it was idle", State: "done", Priority: "normal", Took: api.Duration(time.Second)}
	for i := range 31 {
		name := fmt.Sprintf("n%02d", i)
		fault := cluster.Incident{What: name + " is slow", Severity: "warning", Since: since}
		s.status.value.Nodes = append(s.status.value.Nodes, &cluster.Node{ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive})
		s.faults.value.Faults = append(s.faults.value.Faults, fault)
		s.requests.value.Requests = append(s.requests.value.Requests, request)
		s.models.value.Models = append(s.models.value.Models, api.Model{Name: strings.Repeat("模型", 5)})
	}
	s.move(0)
	return s
}

func wantOnScreen(t *testing.T, s *top, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if screen := ansi.Strip(s.View().Content); !strings.Contains(screen, text) {
			t.Errorf("no %q in\n%s", text, screen)
		}
	}
}

// topScreen returns the text on the screen, without colours and the time of day.
func topScreen(s *top) string {
	return maskClock(ansi.Strip(s.View().Content)) + "\n"
}

func TestTopFitsEveryTerminal(t *testing.T) {
	for _, s := range []*top{crowdedTop(), {}} {
		for _, size := range [][2]int{{0, 0}, {1, 1}, {5, 2}, {9, 3}, {20, 5}, {40, 10}, {80, 24}, {200, 150}} {
			s.Update(tea.WindowSizeMsg{Width: size[0], Height: size[1]})
			for key := range strings.FieldsSeq("pgdown d right tab pgdown tab up tab right tab") {
				s.press(key)
				for i, line := range strings.Split(s.View().Content, "\n") {
					if i >= max(1, s.height) || ansi.StringWidth(line) > s.width {
						t.Fatalf("%v after %s: line %d is %q", size, key, i, line)
					}
				}
			}
		}
	}
}

func TestTopReachesEachOf31MachinesAndEachColumn(t *testing.T) {
	s := crowdedTop()
	wantOutput(t, "top/crowded", topScreen(s))
	s.width, s.height = 30, 5
	for i := range 31 {
		wantOnScreen(t, s, fmt.Sprintf("> n%02d", i), "n00 is slow")
		s.press("down")
	}
	s.height = 24
	for range 20 {
		s.press("right")
	}
	wantOnScreen(t, s, "it was idle")
}

func TestTopDrainsOnlyTheMachineThatWasConfirmed(t *testing.T) {
	s := crowdedTop()
	for key := range strings.FieldsSeq("y d n y d down y tab d y u esc d") {
		if s.press(key) != nil {
			t.Fatalf("%s sends a request", key)
		}
	}
	s.Update(topChange(func() { s.status.value.Nodes = s.status.value.Nodes[2:] }))
	s.press("y")
	wantOnScreen(t, s, "drain n01")
}

func TestTopWaitsForASlowNodeAndSaysThatItsDataIsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := crowdedTop()
		s.pollStatus()
		time.Sleep(6 * time.Second)
		if s.pollStatus() != nil {
			t.Error("requests pile up")
		}
		wantOutput(t, "top/stale", topScreen(s))
	})
}

func TestTopDisarmsEscapeCodesInNames(t *testing.T) {
	show := func(name string) string {
		quoted, _ := json.Marshal(name)
		all := `{"leader":X,"nodes":[{"name":X}],"faults":[{"what":X}],"requests":[{"model":X}],"missing":[X],"models":[{"name":X}]}`
		out, _, err := startFakeNode(t, 200, strings.ReplaceAll(all, "X", string(quoted))).run(t, "top")
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	out := show("a\x1b]52;c;eA==\a\u009b2J\u202e\r\n\t\v\f" + `C:\new`)
	if strings.ContainsAny(out, "\x1b\a\u009b\u202e\r\v\f") || strings.Count(out, "\n") != strings.Count(show("a"), "\n") || strings.Count(out, `C:\new`) != 6 {
		t.Errorf("%q", out)
	}
	s := crowdedTop()
	s.status.err, s.notice = &api.Error{Message: "\x1b[2Jerror"}, "\x1b[2Jnotice"
	wantOnScreen(t, s, `\x1b[2Jerror`, `\x1b[2Jnotice`)
}

func TestTopShowsTheRateAndTheModelsIn80Columns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, now := &top{width: 80, height: 24}, time.Now()
		s.status.receivedAt, s.faults.receivedAt, s.requests.receivedAt, s.models.receivedAt = now, now, now, now
		pc := &cluster.Node{Name: "desktop-pc", Condition: cluster.Alive}
		pc.Slots, pc.Loaded = cluster.Slots{Busy: 2, Total: 4}, []cluster.Loaded{{Name: "llama3.2:latest"}}
		pc.Room = &cluster.Room{Fast: cluster.Memory{Total: 24 << 30, Free: 12 << 30}}
		s.status.value.Nodes = []*cluster.Node{pc, {Name: "mini", Condition: cluster.Dead, LastSeen: now}}
		old := api.Request{ID: "a", Node: pc.Name, State: api.RequestRunning, Priority: "normal", Model: "llama3.2", Caller: "ann"}
		old.Since, old.Pieces = now.Add(-time.Minute), 100
		s.requests.previous.Requests, s.requests.previousAt = []api.Request{old}, now.Add(-2*time.Second)
		fresh := old
		fresh.ID, fresh.Since, fresh.First, fresh.Pieces = "b", now.Add(-3*time.Second), api.Duration(time.Second), 24
		old.Pieces += 60
		s.requests.value.Requests = []api.Request{old, fresh}
		wantOutput(t, "top/rates", topScreen(s))
	})
}

func TestTopAcceptsAPastedKey(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got != "Bearer abc" {
			t.Errorf("got %q, want Bearer abc", got)
		}
		fmt.Fprint(w, "{}")
	}))
	defer server.Close()

	t.Setenv("OLLAMAMAX_TOKEN", `"Bearer abc"`)
	n := &fakeNode{Server: server}
	if _, _, err := n.run(t, "top"); err != nil {
		t.Fatal(err)
	}
}
