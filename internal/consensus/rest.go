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
// The signals use two fields that Raft ignores in a heartbeat: the request's Leader is restMark, and the response's
// NoRetryBackoff says that the follower knows this mark. Releases up to 0.4.0 do not, and so keep their leader from resting.

const (
	// restAfter is how long nothing must have happened before a leader rests.
	restAfter = 10 * time.Second
	// restBeat is the time between two heartbeats at rest.
	restBeat = time.Second
	// responseLasts is how long a follower's response is repeated. It ends before the second tick after an unanswered heartbeat.
	responseLasts = restBeat + clockTick/2
	restMark      = "at rest"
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

	mu      sync.Mutex
	resting bool
	stirred time.Time
	due     time.Time
}

// stir ends a leader's rest, and postpones the next one.
func (r *rest) stir() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting, r.stirred = false, time.Now()
	r.ended.notify()
}

// settle begins a leader's rest if it is time, and reports whether the leader rests.
func (r *rest) settle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resting = time.Since(r.stirred) >= restAfter
	return r.resting
}

// current reports whether this node rests as the leader. The channel is closed when that ends.
func (r *rest) current() (ended <-chan struct{}, resting bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended.wait(), r.resting
}

// heard notes a heartbeat of the leader.
func (r *rest) heard(atRest bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !atRest && r.due.IsZero() {
		return
	}
	r.due = time.Time{}
	if atRest { // with jitter, or all followers would become candidates at the same moment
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

// stirringStore ends the rest with each new log entry.
type stirringStore struct {
	*store
	rest *rest
}

// StoreLogs implements raft.LogStore.
func (s stirringStore) StoreLogs(logs []*raft.Log) error {
	s.rest.stir()
	defer s.rest.stir() // the disk may take longer than restAfter
	return s.store.StoreLogs(logs)
}

// SetHeartbeatHandler adds the follower's part to Raft's handler.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		responses := make(chan raft.RPCResponse, 1)
		handle(raft.RPC{Command: rpc.Command, RespChan: responses})
		if len(responses) == 0 { // Raft has stopped
			return
		}
		response := <-responses
		req, _ := rpc.Command.(*raft.AppendEntriesRequest)
		if resp, ok := response.Response.(*raft.AppendEntriesResponse); ok && resp.Success {
			resp.NoRetryBackoff = true
			t.rest.heard(string(*markOf(req)) == restMark)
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
	repeat, due := t.repeatResponse(id, req.Term)
	if due { // in the background, because half of the lease is over. After a failure, no response is repeated.
		go func() { _ = t.send(id, &marked, &raft.AppendEntriesResponse{}) }()
	}
	if repeat {
		*resp = raft.AppendEntriesResponse{Term: req.Term, Success: true}
		return nil
	}
	for t.send(id, &marked, resp) != nil { // Raft's own backoff grows with restTimeout, and would delay a node that returns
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
	f, now := t.peers[id], time.Now()
	if f.term != term || now.Sub(f.rested) >= responseLasts {
		return false, false
	}
	round := now.Round(clockTick).Truncate(restBeat)
	due = !round.Equal(f.round)
	f.round, f.lastResponse = round, now
	t.peers[id] = f
	return true, due
}

// awaitNews holds back an empty message that tells a follower nothing new, until the rest ends.
func (t *transport) awaitNews(f followerState, req *raft.AppendEntriesRequest) {
	ended, resting := t.rest.current()
	if resting && len(req.Entries) == 0 && f.knownCommit == req.PrevLogEntry {
		<-ended
	}
}
