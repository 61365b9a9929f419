package consensus

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// hashicorp/raft has no idle mode, and its lease cannot change while it runs, so the transport adds one, called a rest. A leader at rest
// sends each follower one heartbeat a second, and repeats the follower's last response to Raft in between. Each of these heartbeats tells
// the follower to wait a second longer. Votes and log entries always need real responses. Raft's VerifyLeader would count a repeated
// response, so use Barrier instead.
//
// The signal uses a field that Raft ignores in a heartbeat: the request's Leader is restMark.

const (
	// restAfter is how long nothing must have happened before a leader rests.
	restAfter = 10 * time.Second
	// restBeat is the time between two heartbeats at rest.
	restBeat = time.Second
	// responseLasts is how long a follower's response is repeated. It covers the tick of the leader's clock at which the next heartbeat
	// is sent, but not the tick after that.
	responseLasts = restBeat + clockTick/2
	// restMark tells a follower that its leader rests.
	restMark = "at rest"
)

// markOf returns the field of a heartbeat that carries restMark.
func markOf(req *raft.AppendEntriesRequest) *[]byte {
	//lint:ignore SA1019 the field is free because Raft no longer reads it
	return &req.Leader
}

// rest is a node's state in the idle mode.
type rest struct {
	ended   signal // this node's own rest has ended
	changed signal // the result of leaderDue has changed

	mu            sync.Mutex
	resting       bool      // this node rests as the leader
	interruptedAt time.Time // when something last happened that keeps a leader from resting
	due           time.Time // on a follower, when the next heartbeat of the resting leader is due
}

// interrupt ends a leader's rest, and postpones the next one.
func (r *rest) interrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = false
	r.interruptedAt = time.Now()
	r.ended.notify()
}

// beginIfIdle begins a leader's rest if it is time, and reports whether the leader rests.
func (r *rest) beginIfIdle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = time.Since(r.interruptedAt) >= restAfter
	return r.resting
}

// current reports whether this node rests as the leader. The channel is closed when that ends.
func (r *rest) current() (ended <-chan struct{}, resting bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended.wait(), r.resting
}

// noteHeartbeat records on a follower that a heartbeat has arrived, and whether the leader rests.
func (r *rest) noteHeartbeat(atRest bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !atRest && r.due.IsZero() {
		return
	}

	r.due = time.Time{}
	if atRest {
		// Without jitter, all followers would become candidates at the same moment.
		r.due = time.Now().Add(restBeat + rand.N(heartbeat/2))
	}
	r.changed.notify()
}

// leaderDue returns the time from which a resting leader's silence counts. It is zero if the leader does not rest.
func (r *rest) leaderDue() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.due
}

// interruptingStore ends the rest with each new log entry.
type interruptingStore struct {
	*store
	rest *rest
}

// StoreLogs implements raft.LogStore.
func (s interruptingStore) StoreLogs(logs []*raft.Log) error {
	// The rest is postponed again after the write, because the disk may take longer than restAfter.
	s.rest.interrupt()
	defer s.rest.interrupt()
	return s.store.StoreLogs(logs)
}

// SetHeartbeatHandler wraps Raft's handler, so that a follower notices restMark.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		// Raft's handler responds before it returns, unless Raft has stopped.
		responses := make(chan raft.RPCResponse, 1)
		handle(raft.RPC{Command: rpc.Command, RespChan: responses})
		if len(responses) == 0 {
			return
		}

		response := <-responses
		req, _ := rpc.Command.(*raft.AppendEntriesRequest)
		if resp, ok := response.Response.(*raft.AppendEntriesResponse); ok && resp.Success {
			t.rest.noteHeartbeat(string(*markOf(req)) == restMark)
		}
		rpc.RespChan <- response
	})
}

// heartbeat handles one of Raft's heartbeats on the leader.
func (t *transport) heartbeat(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	ended, resting := t.rest.current()
	if !resting {
		return t.send(id, req, resp)
	}

	marked := *req
	*markOf(&marked) = []byte(restMark)

	// The real heartbeat is sent in the background, because half of the leader's lease is over and Raft needs a response now.
	// If it fails, no more responses are repeated.
	repeat, due := t.repeatResponse(id, req.Term)
	if due {
		go func() { _ = t.send(id, &marked, &raft.AppendEntriesResponse{}) }()
	}
	if repeat {
		*resp = raft.AppendEntriesResponse{Term: req.Term, Success: true}
		return nil
	}

	// There is no response to repeat, so wait for a real one. Failures are retried here, because Raft's own backoff grows with
	// restTimeout, and would delay a node that returns.
	for t.send(id, &marked, resp) != nil {
		select {
		case <-ended:
			return t.send(id, req, resp)
		case <-time.After(periodic.UntilTick(heartbeat)):
		}
	}
	return nil
}

// repeatResponse reports whether a follower's last response is still valid, and if so, whether it is time to ask for the next one. That
// happens on the full second, when the mesh's heartbeats wake both nodes anyway.
func (t *transport) repeatResponse(id raft.ServerID, term uint64) (repeat, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	f := t.peers[id]
	now := time.Now()
	if f.term != term || now.Sub(f.rested) >= responseLasts {
		return false, false
	}

	round := now.Round(clockTick).Truncate(restBeat)
	due = !round.Equal(f.round)
	f.round = round
	f.lastResponse = now
	t.peers[id] = f
	return true, due
}

// holdEmptyMessage holds back an empty message that tells a follower nothing new, until the rest ends.
func (t *transport) holdEmptyMessage(f followerState, req *raft.AppendEntriesRequest) {
	ended, resting := t.rest.current()
	if resting && len(req.Entries) == 0 && f.knownCommit == req.PrevLogEntry {
		<-ended
	}
}
