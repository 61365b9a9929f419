package schedule

import (
	"cmp"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A conversation is a series of long prompts. Each prompt continues the last one. Clients do not name their conversations, so
// this file recognizes them by the digests of their prompts. A mistake costs time at worst: it never changes a response.

const (
	// longPrompt is the size in bytes from which a prompt may begin a conversation. Any engine soon reads a shorter one again.
	longPrompt = 8 << 10
	// maxConversations is the number of conversations that a gateway knows. The one that has been idle longest goes first.
	maxConversations = 1024
	// forgetAfter is how long an idle conversation is known.
	forgetAfter = time.Hour

	guessPause  = 3.0  // seconds between a response and the next prompt
	guessGrowth = 6000 // bytes that a turn adds to the prompt
	// longPause is the pause in seconds from which a conversation counts less, because it asks so seldom.
	longPause = 20.0
	// fadeAfter is the number of usual pauses after which a conversation may have ended.
	fadeAfter = 2
)

// conversation is what a gateway knows of one conversation, from its own requests or from another gateway.
type conversation struct {
	id     uint32
	turns  int
	forks  bool   // its first prompt was a variant of another conversation's last one
	family uint32 // common to a conversation and the forks that began while it was busy; usually 0
	marks
	head uint32 // the first stem, usually a system prompt; other conversations often begin so too

	bytes  int     // of the newest prompt
	common int     // bytes that it has in common with the one before
	growth float64 // mean bytes that a turn adds
	shared int     // bytes at the beginning that other conversations have too
	pause  float64 // mean seconds between a response and the next prompt

	home   *home // nil until an engine gets the first prompt
	cached int   // bytes of the newest prompt that the home has read

	processedBy *home // has answered last; see reprocessed.go
	processed   int   // bytes of the newest prompt that it has processed, even if it has lost them since

	requests  int       // of this gateway, which wait or run
	busyUntil time.Time // until then, another gateway probably has a request
	idleSince time.Time

	// These are only known if this gateway has got the newest prompt.
	own       bool
	caller    string
	response  int               // bytes of the last response
	why       string            // the last decision, for users
	restored  *cluster.Restored // the last time that an engine got the prompt from a file
	changedAt time.Time
}

// marks recognize the prompt that continues another one. 0 stands for no mark.
type marks struct {
	tip uint32 // the whole prompt
	// stem is the prompt without its last two messages, or without the last one in a first turn. Some clients change these messages
	// in the next turn: they move a hint for the cache, or take out the documents that they had added.
	stem uint32
}

// conversations are all that a gateway knows.
type conversations struct {
	byID        map[uint32]*conversation
	homes       map[uint32]*home // by place; see placeOf
	fresh       []*conversation  // own ones that the other gateways should hear of, the last change first
	measured    []*home          // recently, by this gateway
	measuredAt  time.Time
	continuedAt time.Time // when any of them last had a further turn
}

func newConversations() conversations {
	return conversations{byID: map[uint32]*conversation{}, homes: map[uint32]*home{}}
}

// chain is the Prefix of a request, in the form of marks.
type chain struct {
	pieces []cluster.Prefix
	salt   uint32 // for the model
	index  map[uint32]int
}

func chainOf(r *cluster.Claim) chain {
	p := chain{pieces: r.Prefix, salt: crc32.ChecksumIEEE([]byte(r.Key())), index: make(map[uint32]int, len(r.Prefix))}
	for i := range p.pieces {
		p.index[p.mark(i)] = i
	}
	return p
}

func (p chain) mark(piece int) uint32 {
	digest := p.pieces[piece].Digest
	return max(uint32(digest)^uint32(digest>>32)^p.salt, 1)
}

// without returns the mark of the prompt without so many messages at its end, 0 if nothing remains.
func (p chain) without(messages int) uint32 {
	for i := len(p.pieces) - 2; i >= 0; i-- {
		if p.pieces[i].Inside {
			continue
		}
		if messages--; messages == 0 {
			return p.mark(i)
		}
	}
	return 0
}

// messagesAfter counts the messages that end after a piece.
func (p chain) messagesAfter(piece int) (n int) {
	for _, later := range p.pieces[piece+1:] {
		if !later.Inside {
			n++
		}
	}
	return n
}

// continues returns how many bytes the prompt has in common with the last one of a conversation, 0 if it is not the next turn.
func (p chain) continues(c *conversation, now time.Time) (bytes int) {
	if i, found := p.index[c.tip]; found {
		if i == len(p.pieces)-1 && c.isBusy(now) { // the same prompt twice at a time is a fork
			return 0
		}
		return c.bytes
	}
	if i, found := p.index[c.stem]; found && c.requests == 0 && p.messagesAfter(i) > min(c.turns, 2) {
		return p.pieces[i].Bytes
	}
	return 0
}

// find returns the conversation that the prompt continues, and their common bytes.
// If counts is not nil, it chooses the conversations that are searched.
func (all *conversations) find(p chain, now time.Time, counts func(*conversation) bool) (found *conversation, common int) {
	foundWhole, longestStem := false, 0
	for _, c := range all.byID {
		if counts != nil && !counts(c) {
			continue
		}
		if i, has := p.index[c.stem]; has && c.turns > 1 {
			longestStem = max(longestStem, p.pieces[i].Bytes)
		}
		bytes := p.continues(c, now)
		whole, better := bytes == c.bytes, false
		switch {
		case bytes == 0:
		case found == nil:
			better = true
		case whole != foundWhole:
			better = whole
		case whole: // a client may repeat an earlier conversation
			better = c.idleSince.After(found.idleSince)
		default:
			better = bytes > common || bytes == common && c.idleSince.Before(found.idleSince)
		}
		if better {
			found, common, foundWhole = c, bytes, whole
		}
	}
	if !foundWhole && longestStem > common { // it forks from a later prompt than the one that it seems to continue
		return nil, 0
	}
	return found, common
}

// isLong reports whether a request may be a turn of a conversation.
func (s *Scheduler) isLong(r *cluster.Claim) bool {
	if r.PromptBytes < longPrompt || len(r.Prefix) == 0 {
		return false
	}
	embeds := r.LongestInput > 0 || r.Piece
	return !embeds && s.settings.Load().Affinity
}

// beginTurn finds or begins the conversation of a request that asks for a slot. It returns nil if the request has none.
// Otherwise endWait must follow.
func (s *Scheduler) beginTurn(r *cluster.Claim) *conversation {
	if !s.isLong(r) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	all, now := &s.conversations, time.Now()
	c := all.byID[r.Conversation] // the request has had a slot before
	if c == nil {
		p := chainOf(r)
		var common int
		if c, common = all.find(p, now, nil); c == nil {
			c = all.add(rand.Uint32()|1, now)
		}
		if c == nil {
			return nil
		}
		c.advance(r, p, common, now)
		if c.turns == 1 {
			all.noteShared(c, p, now)
		} else {
			all.continuedAt = now
		}
		all.noteChange(c, now)
		r.Conversation = c.id
	}
	c.requests++
	return c
}

// endWait notes that a request of a conversation has got a slot, or never will.
func (s *Scheduler) endWait(c *conversation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conversations.release(c, time.Now())
}

// advance makes a prompt the newest one of the conversation.
func (c *conversation) advance(r *cluster.Claim, p chain, common int, now time.Time) {
	c.turns++
	if c.turns > 1 {
		share := max(1/float64(c.turns), 0.2)
		c.growth += (float64(max(r.PromptBytes-common, 0)) - c.growth) * share
		if !c.isBusy(now) {
			c.pause += (now.Sub(c.idleSince).Seconds() - c.pause) * max(share, 0.3)
		}
	}
	c.marks = marks{tip: p.mark(len(p.pieces) - 1), stem: p.without(min(c.turns, 2))}
	c.head = cmp.Or(c.head, c.stem)
	c.bytes, c.cached = r.PromptBytes, min(c.cached, common, r.PromptBytes)
	c.common, c.shared, c.processed = common, min(c.shared, common), min(c.processed, common)
	c.own, c.caller, c.busyUntil = true, r.Caller, time.Time{}
}

// goesOn reports whether a conversation will probably have another turn. Many long prompts are never continued.
func (all *conversations) goesOn(c *conversation, now time.Time) bool {
	const recently = 10 * time.Minute
	return c.turns > 1 || !c.forks && now.Sub(all.continuedAt) <= recently
}

// release notes that a request of a conversation no longer waits, or no longer runs.
func (all *conversations) release(c *conversation, now time.Time) {
	if c.requests--; c.requests == 0 {
		c.idleSince = now
		all.noteChange(c, now)
	}
}

// add returns a new conversation. It returns nil if the gateway knows too many busy ones.
func (all *conversations) add(id uint32, now time.Time) *conversation {
	var oldest *conversation
	for _, c := range all.byID {
		switch {
		case c.isBusy(now):
		case now.Sub(c.idleSince) > forgetAfter:
			all.forget(c)
		case oldest == nil || c.idleSince.Before(oldest.idleSince):
			oldest = c
		}
	}
	if len(all.byID) >= maxConversations {
		if oldest == nil {
			return nil
		}
		all.forget(oldest)
	}
	c := &conversation{id: id, pause: guessPause, growth: guessGrowth, idleSince: now}
	all.byID[id] = c
	return c
}

func (all *conversations) forget(c *conversation) {
	c.moveTo(nil)
	delete(all.byID, c.id)
}

func (c *conversation) moveTo(h *home) {
	if c.home == h {
		return
	}
	if c.home != nil {
		c.home.residents = slices.DeleteFunc(c.home.residents, func(other *conversation) bool { return other == c })
	}
	if c.home = h; h != nil {
		h.residents = append(h.residents, c)
	}
}

func (c *conversation) isBusy(now time.Time) bool { return c.requests > 0 || now.Before(c.busyUntil) }

// presence returns how much a conversation counts at its home, from 0 to 1. Nobody tells that a conversation has ended, so it fades
// when its pause is much longer than usual.
func (all *conversations) presence(c *conversation, now time.Time) float64 {
	weight := min(1, longPause/max(c.pause, 1))
	if c.isBusy(now) {
		return weight
	}
	if !all.goesOn(c, now) {
		return 0
	}
	usual := fadeAfter * cmp.Or(c.pause, guessPause)
	if !c.own { // its next turn may have begun, and no note has told that yet
		usual += toldWithin.Seconds()
	}
	if idle := now.Sub(c.idleSince).Seconds(); idle > usual {
		weight *= usual * usual / (idle * idle)
	}
	return weight
}
