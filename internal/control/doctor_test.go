package control

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

type noAddedEngines struct{ Engines }

func (noAddedEngines) Problems() []string { return nil }

// doctorAPI is the API of node alpha, whose clock differs from that of node beta. It counts the tests of the network.
type doctorAPI struct {
	testAPI
	alpha, beta cluster.Node
	now         time.Time
	surveys     int
}

func newDoctorAPI() *doctorAPI {
	c := &doctorAPI{
		mux:   http.NewServeMux(),
		alpha: cluster.Node{ID: "id-alpha", Name: "alpha", Condition: cluster.Alive},
		beta:  cluster.Node{ID: "id-beta", Name: "beta", Condition: cluster.Alive},
		now:   noon,
	}
	New(Deps{
		Room:     plain{},
		Failover: plain{},
		Aliases:  noAliases,
		Gatherer: prometheus.NewRegistry(),
		Engines:  noAddedEngines{},
		Now:      func() time.Time { return c.now },
		View:     func() *cluster.View { return cluster.NewView("id-alpha", c.now, []*cluster.Node{&c.alpha, &c.beta}) },
		State:    cluster.NewState,
		Faults:   func() []cluster.Incident { return nil },
		Network: func(context.Context) api.Network {
			c.surveys++
			return api.Network{Clocks: map[string]api.Duration{"beta": api.Duration(time.Hour)}}
		},
	}).Register(c.mux)
	return c
}

func TestTheDoctorsFindingsAreCurrentAndHaveTopics(t *testing.T) {
	c := newDoctorAPI()
	c.ask(t, "GET", "/api/v1/doctor", "", nil)
	c.alpha.DiskFree = 2e9
	c.beta.State = cluster.Drained
	c.beta.FailedFetches = []cluster.Fetch{{Name: "m", State: cluster.CopyFailed, Reason: "no room"}}
	var result doctor.Result
	c.ask(t, "GET", "/api/v1/doctor", "", &result)
	for what, topic := range map[string]doctor.Topic{
		"its disk is almost full: 2.0 GB free":               "",
		"its clock differs from the clock of beta by 1h0m0s": "",
		"m: the copy to beta has failed: no room":            "",
		"it is drained, so it gets no new requests":          doctor.TopicDrained,
	} {
		matches := func(f doctor.Check) bool { return f.What == what && f.Topic == topic && f.Status == "fix" }
		if !slices.ContainsFunc(result.Findings, matches) {
			t.Errorf("no problem %q with the topic %q in %+v", what, topic, result.Findings)
		}
	}
}

func TestTheDoctorTestsTheNetworkOnlyWhenItsLastTestNoLongerHolds(t *testing.T) {
	c := newDoctorAPI()
	expect := func(when, query string, want int) {
		t.Helper()
		c.surveys = 0
		if w := c.ask(t, "GET", "/api/v1/doctor"+query, "", nil); w.Code != http.StatusOK || c.surveys != want {
			t.Errorf("%s: status %d and %d tests of the network, want %d", when, w.Code, c.surveys, want)
		}
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	c.mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(gone, "GET", "/api/v1/doctor", nil))
	expect("after a test that was cut short", "", 1)
	c.now = c.now.Add(59 * time.Minute)
	expect("within the hour", "", 0)
	c.now = c.now.Add(time.Minute)
	expect("after an hour", "", 1)
	expect("on request", "?fresh=true", 1)
	c.beta.Condition = cluster.Dead
	expect("after a node has left", "", 1)
	expect("while it stays away", "", 0)
	c.beta.Condition = cluster.Alive
	expect("after it has come back", "", 1)
	c.refused(t, "GET", "/api/v1/doctor?fresh=maybe", "", 400, api.CodeBadRequest, "?fresh=true")
}
