package consensus

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// atRest runs a test on three voters that have had nothing to do for a while.
func atRest(t *testing.T, test func(t *testing.T, tc *testCluster, leader *testNode, followers []*testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		nodes := tc.grow("a", "b", "c")
		time.Sleep(2 * restAfter)
		leader := tc.leader(nodes...)
		if _, resting := leader.trans.rest.current(); !resting {
			t.Fatal("the leader does not rest")
		}
		test(t, tc, leader, slices.DeleteFunc(nodes, func(n *testNode) bool { return n == leader }))
	})
}

// contacts counts the messages that a follower gets in ten seconds.
func contacts(n *testNode) (count int) {
	for range 1000 {
		before := n.raft.LastContact()
		time.Sleep(10 * time.Millisecond)
		if n.raft.LastContact().After(before) {
			count++
		}
	}
	return count
}

func (tc *testCluster) within(limit time.Duration, what string, ok func() bool) {
	tc.t.Helper()
	began := time.Now()
	tc.eventually(what, ok)
	if took := time.Since(began); took > limit {
		tc.t.Errorf("%s: took %s, want at most %s", what, took, limit)
	}
}

func TestRestSendsOneMessageASecondAndWritesNothing(t *testing.T) {
	atRest(t, func(t *testing.T, _ *testCluster, leader *testNode, followers []*testNode) {
		index, changed := leader.raft.LastIndex(), followers[0].Changed()
		time.Sleep(compareEvery + time.Minute)
		if got := contacts(followers[0]); got < 9 || got > 11 {
			t.Errorf("%d messages in ten seconds", got)
		}
		if got := leader.raft.LastIndex(); got != index {
			t.Errorf("the log grew from %d to %d", index, got)
		}
		select {
		case <-changed:
			t.Error("the follower lost its leader")
		default:
		}
	})
}

func TestRestDelaysNoChange(t *testing.T) {
	atRest(t, func(t *testing.T, tc *testCluster, leader *testNode, followers []*testNode) {
		tc.within(0, "commit", func() bool { return tc.drain(leader, "b", true) == nil })
		tc.within(2*heartbeat, "the follower knows", func() bool { return followers[0].State().Version == leader.State().Version })
	})
}

func TestRestDelaysNoTransfer(t *testing.T) {
	atRest(t, func(t *testing.T, tc *testCluster, leader *testNode, followers []*testNode) {
		tc.within(heartbeat, "transfer", func() bool { return leader.Transfer(t.Context(), followers[0].id) == nil })
	})
}

func TestRestHidesNoPartition(t *testing.T) {
	atRest(t, func(t *testing.T, tc *testCluster, leader *testNode, followers []*testNode) {
		tc.net.cut(leader.id)
		tc.within(restBeat+2*heartbeat, "all give up the leader", func() bool {
			return !slices.ContainsFunc(tc.all(), func(n *testNode) bool { return n.Status().Leader == leader.id })
		})
		tc.leader(followers...)
	})
}

func TestRestGoesOnWithoutAFollowerAndFindsItAgain(t *testing.T) {
	atRest(t, func(t *testing.T, tc *testCluster, leader *testNode, followers []*testNode) {
		tc.kill(followers[0].id)
		time.Sleep(time.Minute)
		if got := contacts(followers[1]); got > 11 {
			t.Errorf("%d messages in ten seconds", got)
		}
		back := tc.open(followers[0].id)
		tc.within(heartbeat+clockTick, "it has a leader", func() bool { return back.Status().Leader == leader.id })
		tc.eventually("it has the State", func() bool { return back.State().Version == leader.State().Version })
	})
}
