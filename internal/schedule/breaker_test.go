package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// twoNodes returns a Scheduler with two equal nodes that report their slots.
func twoNodes(t *testing.T, a, b cluster.NodeID) *Scheduler {
	t.Helper()
	return scheduler(t, Default(), slots(loaded(ready(a, "m"), "m", 0), 100), slots(loaded(ready(b, "m"), "m", 0), 100))
}

// countRequests sends n requests, one after the other, and returns the number of those that went to the node.
func countRequests(s *Scheduler, id cluster.NodeID, n int) (count int) {
	for range n {
		lease := s.Try(prompt(1), nil)
		if lease.Node.ID == id {
			count++
		}
		lease.Done(cluster.Outcome{})
	}
	return count
}

func TestABreakerOpensAndSendsOneTestRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoNodes(t, "bad", "good")
		for range opensAfter {
			s.Try(prompt(1), mains("good")).Done(cluster.Outcome{Result: cluster.Failed})
		}
		if countRequests(s, "bad", 50) > 0 {
			t.Fatal("a node that failed three times is still chosen")
		}
		if lease := s.Try(prompt(1), mains("good")); lease == nil {
			t.Fatal("the last fit node is shut out")
		} else {
			lease.Done(cluster.Outcome{})
		}
		time.Sleep(2 * time.Second) // the breaker's time is over: one test request may go
		testRequest := s.Try(prompt(1), mains("good"))
		if countRequests(s, "bad", 50) > 0 {
			t.Fatal("there were two probes at once")
		}
		testRequest.Began()
		if busy := s.Try(prompt(1), mains("bad")); countRequests(s, "bad", 50) == 0 {
			t.Error("others wait for the end of an answer that has begun")
		} else {
			busy.Done(cluster.Outcome{})
		}
		testRequest.Done(cluster.Outcome{Result: cluster.Failed})
	})
}

func TestASecondAttemptGoesNotWhereTheModelFails(t *testing.T) {
	fails := func(n *cluster.Node) {
		n.Symptoms = []cluster.Symptom{{Class: cluster.ModelFails, Model: cluster.CanonicalModel("m")}}
	}
	s := scheduler(t, Default(), with(ready("fails", "m"), fails), with(ready("fails too", "m"), fails), slots(ready("works", "m"), 100))
	for range 20 {
		if lease := s.Try(prompt(1), mains("fails")); lease.Node.ID != "works" {
			t.Fatalf("it goes to the machine that %s", lease.Node.ID)
		}
	}
	if s.Try(prompt(1), mains("fails", "works")) == nil {
		t.Error("the last machine gets no attempt")
	}
}

func TestRetryAfterOfAnEngineIsObeyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoNodes(t, "busy", "good")
		s.Try(prompt(1), mains("good")).Done(cluster.Outcome{Result: cluster.Overloaded, RetryAfter: 20 * time.Second})
		time.Sleep(19 * time.Second)
		if countRequests(s, "busy", 50) > 0 {
			t.Fatal("got a request before the end of its Retry-After")
		}
	})
}

func TestANodeThatFailedForLongIsBackWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoNodes(t, "bad", "good")
		try := func(result cluster.Result) (bad bool) {
			time.Sleep(100 * time.Millisecond)
			lease := s.Try(prompt(1), nil)
			if bad = lease.Node.ID == "bad"; !bad {
				result = cluster.Answered
			}
			lease.Done(cluster.Outcome{Result: result})
			return bad
		}
		asked := 0
		for range 3000 { // five minutes
			if try(cluster.Failed) {
				asked++
			}
		}
		if asked < 30 || asked > 90 {
			t.Errorf("a node that failed for five minutes got %d requests", asked)
		}
		began := time.Now()
		for !try(cluster.Answered) {
			if time.Since(began) > 10*time.Second {
				t.Fatal("no request within ten seconds after the node has recovered")
			}
		}
	})
}
