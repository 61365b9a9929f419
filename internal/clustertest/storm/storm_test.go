// Package storm_test runs whole clusters in virtual time, with random clients and random faults, and checks what must always hold:
//
//   - A response is the one that an engine alone gives, or it ends in an honest error. It ends once (responses_test.go).
//   - Where the manual promises failover, it succeeds (promise_test.go). Without faults nothing fails, is hedged or is repaired.
//   - Every lease and every goroutine is returned (leaks_test.go), and usage is booked once (usage_test.go).
//   - No acknowledged change and no user's model is lost (state_test.go).
//   - No prompt is truncated silently, and none is truncated or refused that a node holds. Loads are few, and no count or preload
//     shrinks a context window (windows_test.go).
//   - The cluster converges after each round of faults (cluster_test.go).
//
// The exceptions to these rules are in exemptions_test.go.
//
// A seed fixes the cluster, the requests and the faults, but not the order of goroutines. So a failure may need several runs of its
// seed to come back. Start reading at storm.run, and then at drawPlan.
package storm_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/seeds"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// fixedSeeds run in every test run. They are cheap, and together they have most kinds of engines and faults.
var fixedSeeds = []uint64{2, 3, 13, 32, 33}

func TestStorm(t *testing.T) { seeds.Fixed(t, fixedSeeds, runSeed) }

func TestOneSeed(t *testing.T) { seeds.One(t, "storm", runSeed) }

func TestManySeeds(t *testing.T) { seeds.Many(t, "storm", 500, mechanisms) }

// storm is the run of one seed.
type storm struct {
	t       *testing.T
	plan    *plan
	cluster *clustertest.Cluster

	models     []enginetest.Model
	members    []*member
	provider   *enginetest.Server // nil without a fallback provider
	registry   *clustertest.Registry
	references map[reference]*enginetest.Server
	clients    []*client

	working     context.Context // ends when the users are to send no more requests
	stopWorking context.CancelFunc
	users       sync.WaitGroup // the clients and the operator

	mu        sync.Mutex
	exchanges map[string]*exchange // by the request's id
	periods   []*period
	reached   seeds.Reach
}

func runSeed(t *testing.T, seed uint64) seeds.Reach {
	s := &storm{
		plan:       drawPlan(seed),
		references: map[reference]*enginetest.Server{},
		exchanges:  map[string]*exchange{},
		reached:    seeds.Reach{},
	}
	t.Logf("`make storm SEED=%d` runs this again\n%v", seed, s.plan)
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		s.t, s.cluster = t, c
		s.run()
	})
	return s.reached
}

// calmTime is how long a seed without faults runs.
const calmTime = 40 * time.Second

func (s *storm) run() {
	s.working, s.stopWorking = context.WithCancel(s.t.Context())
	s.startCluster()
	defer s.awaitUsers()
	s.startClients()
	operator := s.startOperator()
	if s.plan.gpus {
		s.users.Go(s.disturbMemory)
	}
	for i := range s.plan.rounds {
		s.runRound(&s.plan.rounds[i])
	}
	if len(s.plan.rounds) == 0 {
		time.Sleep(calmTime)
	}
	s.rest(2 * time.Second)
	s.awaitUsers()

	s.checkAllIsReturned()
	s.checkNothingPanicked()
	s.checkResponses()
	s.checkUsage()
	operator.checkAgreedChanges()
	s.checkUsersModels()
	if s.plan.gpus {
		s.checkWindows()
	}
	for _, m := range s.inCluster() {
		s.collectMetrics(m)
	}
	if len(s.plan.rounds) == 0 {
		s.checkNothingActed()
	}
}
