package ledger

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A client whose entry node has died asks another node for the rest of its response, which must not count as a second request. The
// client's word is not enough for that. So nodes tell each other their open responses, and a node takes one over only from a node that it
// has lost itself. A client that merely disconnects gets no handover.
//
// A response is recorded in the accounts of all its holders, such as its API key and its user. So a look-up needs only the first.

// Stage is how far an open response has come.
type Stage string

const (
	queued     Stage = "queued"
	generating Stage = "generating" // it has passed Check
)

const (
	// lastRun stands for this node before its restart.
	lastRun cluster.NodeID = ""
	// maxOpen is how many open responses of one account a node publishes.
	maxOpen = 256
	// handoverTime is how long a lost response can be taken over, and how long its handover then lasts. A model may have to load.
	handoverTime = 10 * time.Minute
	// handoverPrompts bounds the prompts of a handover that an engine works on. Resuming takes up to five.
	handoverPrompts = 8
)

// handover admits the prompts that resume one lost response, one at a time, until one of them has generated text.
type handover struct {
	stage       Stage // on the lost node
	began       time.Time
	turn        chan struct{} // a lock that is full while a prompt runs; guards promptsLeft
	promptsLeft int
}

// nodesWith returns the other nodes that have reported a response as open.
func (l *Ledger) nodesWith(holders []holder, id string) (nodes []cluster.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for node, m := range l.account(holders[0].account, time.Now()).others {
		if m.Open[id] != "" && time.Since(m.at) < handoverTime {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// takeOver begins the handover of a lost node's response, unless somebody has taken it meanwhile.
func (l *Ledger) takeOver(holders []holder, id string, lost cluster.NodeID) {
	l.updateAccounts(holders, func(a *account) {
		stage := a.others[lost].Open[id]
		a.forget(id)
		if stage != "" && a.handovers[id] == nil {
			a.handovers[id] = &handover{stage: stage, began: time.Now(), turn: make(chan struct{}, 1), promptsLeft: handoverPrompts}
		}
	})
}

// enterHandover admits a prompt to the handover of a response. It returns nil if there is none, or if it is used up.
func (l *Ledger) enterHandover(ctx context.Context, holders []holder, id string) *handover {
	l.mu.Lock()
	h := l.account(holders[0].account, time.Now()).handovers[id]
	l.mu.Unlock()
	if h == nil || !h.enter(ctx) {
		return nil
	}

	l.updateAccounts(holders, func(a *account) { a.own.Running++ })
	return h
}

// enter takes the turn, and reports whether the handover admits another prompt. It may have to wait for the previous prompt, whose
// response reaches the client a moment before it is counted.
func (h *handover) enter(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	select {
	case h.turn <- struct{}{}:
	case <-ctx.Done():
		return false
	}

	if h.promptsLeft == 0 || h.expired() {
		<-h.turn
		return false
	}
	return true
}

// leave ends a prompt and releases the turn. A prompt that no engine has worked on uses nothing up, because an engine may still be
// starting.
func (h *handover) leave(worked, generated bool) {
	switch {
	case generated:
		h.promptsLeft = 0
	case worked:
		h.promptsLeft--
	}
	<-h.turn
}

func (h *handover) expired() bool { return time.Since(h.began) >= handoverTime }

// forget removes a response from what the other nodes have reported, because it has been taken over.
func (a *account) forget(id string) {
	for node, m := range a.others {
		if m.Open[id] != "" {
			delete(m.Open, id)
			m.Running = max(0, m.Running-1)
			a.others[node] = m
		}
	}
}

// withResponses adds the open responses and the handovers to a message for the other nodes. It drops expired handovers.
func (a *account) withResponses(c Counts) Counts {
	maps.DeleteFunc(a.handovers, func(_ string, h *handover) bool { return h.expired() })
	c.Open = maps.Clone(a.open)
	c.TakenOver = slices.AppendSeq(c.TakenOver, maps.Keys(a.handovers))
	return c
}

// updateAccounts edits the accounts of some holders, and has the result sent to the other nodes.
func (l *Ledger) updateAccounts(holders []holder, edit func(*account)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range holders {
		a := l.account(h.account, time.Now())
		edit(a)
		a.changed = true
	}
}
