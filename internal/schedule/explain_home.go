package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file explains session affinity to users. A conversation's home is the engine that holds its KV cache. Messages call a
// conversation a session.

// maxExplained is the number of conversations of each engine that an explanation lists.
const maxExplained = 16

// simulateTurn returns the request that Explain was asked about, and a copy of its conversation after this turn. Only what the same
// caller has sent before counts as cached. Otherwise an explanation would reveal what other users have sent.
func (s *Scheduler) simulateTurn(asked *cluster.Claim, now time.Time) (*cluster.Claim, *conversation) {
	r := *asked
	r.Prefix = nil
	if !s.isLong(asked) {
		return &r, nil
	}

	prompt := chainOf(asked)
	c, common := s.conversations.find(prompt, now, func(c *conversation) bool { return c.own && c.caller == r.Caller })
	if c == nil || c.home == nil {
		return &r, nil
	}

	for _, piece := range asked.Prefix {
		if piece.Bytes <= common {
			r.Prefix = append(r.Prefix, piece)
		}
	}

	next := *c
	next.advance(asked, prompt, common, now)
	return &r, &next
}

// explainHome adds to an explanation the conversations that have affinity to the engine of its last candidate.
func (s *Scheduler) explainHome(e *cluster.Explanation, b *bid, r *cluster.Claim, now time.Time) {
	h := b.stats.home
	bytesPerToken := cmp.Or(s.model(r.Key()).bytesPerToken, guessBytes)
	candidate := &e.Candidates[len(e.Candidates)-1]
	candidate.Learned.Keeps = int(h.size(now) / bytesPerToken)
	if b.futureCost != 0 {
		candidate.Later = durationText(b.futureCost)
	}
	if saved := b.restores; saved != nil {
		candidate.Restores = fmt.Sprintf("about %d tokens from the persistent KV cache on %s, in %v",
			int(float64(saved.Bytes)/bytesPerToken), s.view.NameOrID(saved.From), saved.Takes.Round(time.Millisecond))
	}

	listed := 0
	for _, c := range slices.Backward(h.residents) {
		mayHaveEnded := c.turns == 1 || now.Sub(c.idleSince) > keepAlive
		if mayHaveEnded && !c.isBusy(now) {
			continue
		}
		listed++
		if listed > maxExplained {
			break
		}

		why := cmp.Or(c.why, "the session's first request was routed there")
		if !c.own {
			why = "the session's last request was routed by another entry node, which knows the reason"
		}
		shown := cluster.Conversation{
			Node:   candidate.Node,
			Engine: candidate.Engine,
			Turns:  c.turns,
			Tokens: int(float64(c.bytes) / bytesPerToken),
			Why:    why,
		}
		if c.restored != nil {
			shown.Restored = c.restored.Text()
		}
		e.Conversations = append(e.Conversations, shown)
	}
}

// whyHome says why a conversation stays or moves if it takes a bid.
func whyHome(round *round, c *conversation, taken *bid) string {
	if c.home == nil {
		return ""
	}

	oldHome := quickest(round.eligible, func(b *bid) bool { return b.isHome })
	switch {
	case taken.isHome && taken.restores != nil:
		return "the session stays: its prompt is in the persistent KV cache"
	case taken.isHome && (taken.lostBytes > 0 || taken.cachedBytes == 0):
		return "the session stays: its prompt is no longer cached, but another node would be slower"
	case taken.isHome:
		return fmt.Sprintf("the session stays: %d%% of its prompt is cached there", 100*taken.cachedBytes/max(c.bytes, 1))
	case oldHome == nil:
		return "the session moves: " + cmp.Or(c.home.name, "its node") + " cannot serve it now"
	case oldHome.overfull && !taken.overfull:
		return "the session moves: " + oldHome.Name() + " cannot keep all its sessions in its KV cache"
	}

	saved := roughly(oldHome.cost() - taken.cost())
	if saved <= 0 {
		return "the session moves: " + oldHome.Name() + " is busy"
	}
	return fmt.Sprintf("the session moves from %s: this saves about %v over the next turns of all sessions", oldHome.Name(), saved)
}
