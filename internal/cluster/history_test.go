package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestEveryNodeGetsTheSameStateFromTheSameLog runs random histories. OLLAMAMAX_HISTORIES is their number, and OLLAMAMAX_SEED the first
// seed.
func TestEveryNodeGetsTheSameStateFromTheSameLog(t *testing.T) {
	number := func(variable string, otherwise uint64) uint64 {
		if n, err := strconv.ParseUint(os.Getenv(variable), 10, 64); err == nil {
			return n
		}
		return otherwise
	}
	seed, histories := number("OLLAMAMAX_SEED", 1), number("OLLAMAMAX_HISTORIES", 40)
	end, began := seed+histories, time.Now()
	var next, changes, repeats atomic.Uint64
	next.Store(seed)
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for seed := next.Add(1) - 1; seed < end && !t.Failed(); seed = next.Add(1) - 1 {
				h := newHistory(seed)
				if err := h.run(); err != nil {
					t.Errorf("OLLAMAMAX_SEED=%d OLLAMAMAX_HISTORIES=1, command %d: %v", seed, len(h.sent), err)
				}
				changes.Add(h.nodes[0].Version)
				repeats.Add(h.repeats)
			}
		})
	}
	wg.Wait()
	t.Logf("%d histories, %d changes, %d repeated commands, %.0f histories a minute", histories, changes.Load(), repeats.Load(), float64(histories)/time.Since(began).Minutes())
}

// history is a log of commands, and the nodes that apply it.
type history struct {
	*rand.Rand
	length  int
	nodes   [3]*State // the first one never restarts
	clocks  map[NodeID]time.Duration
	sent    []*attempts
	models  map[string]string // the digests of the desired models, by the order of the log alone
	past    []Position        // of all States
	repeats uint64
}

// attempts are the copies of one command in the log.
type attempts struct {
	Command
	settled bool // no other copy may change anything
}

func newHistory(seed uint64) *history {
	h := &history{Rand: rand.New(rand.NewPCG(seed, 1)), clocks: map[NodeID]time.Duration{}, models: map[string]string{}}
	for i := range h.nodes {
		h.nodes[i] = NewState()
	}
	return h
}

func (h *history) run() error {
	if h.length = 60; h.IntN(50) == 0 {
		h.length = 3 * maxDone // so that the first commands are forgotten
	}
	older := h.IntN(h.length) // a member with an older version, which does not know ids, comes then
	newer := older + h.IntN(30)*h.IntN(2)
	found := NewFound(start, "a", "a", nil)
	if err := h.apply(&attempts{Command: found}); err != nil {
		return err
	}
	for len(h.sent) < h.length {
		a := &attempts{Command: h.command()}
		if len(h.sent) < older || len(h.sent) >= newer {
			a.ID = fmt.Sprint("c", len(h.sent))
			a.Since = h.nodes[0].Version - min(h.nodes[0].Version, h.Uint64N(4)) // the proposer lags a little
		}
		h.sent = append(h.sent, a)
		if err := h.apply(a); err != nil {
			return err
		}
		for h.IntN(3) == 0 {
			again := h.sent[len(h.sent)-1-h.IntN(min(len(h.sent), []int{1, 5, 2 * maxDone}[h.IntN(3)]))]
			if again.ID == "" {
				continue
			}
			h.repeats++
			again.Again = again.Again || h.IntN(2) == 0
			if err := h.apply(again); err != nil {
				return fmt.Errorf("repeated: %w", err)
			}
		}
		if h.IntN(10) == 0 {
			h.clocks[h.node()] += time.Duration(h.IntN(97)-48) * time.Hour
		}
	}
	return h.compare()
}

// apply has every node apply a command, and checks what it did.
func (h *history) apply(a *attempts) error {
	data, err := a.Encode()
	if err != nil {
		return err
	}
	before := h.nodes[0]
	received, err := DecodeCommand(data)
	if err != nil {
		return err
	}
	now, refused := before.Apply(a.Command)
	h.nodes[0] = now
	for i, s := range h.nodes[1:] {
		if h.IntN(h.length/2) == 0 { // the node restarts with its snapshot
			file, err := s.Encode()
			if err != nil {
				return err
			}
			if s, err = DecodeState(file); err != nil {
				return err
			}
		}
		s, err := s.Apply(received)
		if (err == nil) != (refused == nil) || err != nil && ErrorCode(err) != ErrorCode(refused) || s.Position() != now.Position() {
			return fmt.Errorf("%s: one node has %+v, %v, another %+v, %v", a.Kind(), now.Position(), refused, s.Position(), err)
		}
		h.nodes[i+1] = s
	}
	changed := now != before
	switch {
	case changed != (now.Version == before.Version+1) || !changed && now.Version != before.Version:
		return fmt.Errorf("%s: version %d after %d", a.Kind(), now.Version, before.Version)
	case changed && (a.settled || refused != nil):
		return fmt.Errorf("%s by %s changed the state: repeated %t, refused with %v", a.Kind(), a.By, a.settled, refused)
	case a.ID != "" && (len(now.Done) > maxDone || len(now.Tokens) > maxTokens || len(now.Barred) > max(maxBarred, len(before.Barred))):
		return fmt.Errorf("the state remembers %d commands, %d tokens, %d removed nodes", len(now.Done), len(now.Tokens), len(now.Barred))
	}
	if changed {
		h.past = append(h.past, now.Position())
	}
	if past := h.past[h.IntN(len(h.past))]; !now.Follows(past) || before != now && before.Follows(now.Position()) {
		return fmt.Errorf("%s: it is unclear whether version %d comes before %d: %+v %+v", a.Kind(), past.Version, now.Version, past, now.Position())
	}
	a.settled = a.settled || a.ID != "" && refused == nil && (changed || a.Again)
	if changed {
		if a.Place != nil && a.Place.Digest != nil {
			h.models[CanonicalModel(a.Place.Model)] = *a.Place.Digest
		} else if a.Forget != nil {
			delete(h.models, CanonicalModel(a.Forget.Model))
		}
	}
	for name, w := range now.Models {
		if ok := w.Deleted == nil; ok != (h.models[name] != "") || ok && w.Digest != h.models[name] {
			return fmt.Errorf("%s: model %s is %q, agreed was %q", a.Kind(), name, w.Digest, h.models[name])
		}
	}
	return nil
}

// compare returns an error if the nodes' States differ.
func (h *history) compare() error {
	for _, s := range h.nodes[1:] {
		if !reflect.DeepEqual(s, h.nodes[0]) {
			return fmt.Errorf("two nodes differ:\n%+v\n%+v", h.nodes[0], s)
		}
	}
	return nil
}

func (h *history) node() NodeID { return NodeID(strconv.Itoa(h.IntN(6))) }

// member returns a member, or seldom another node.
func (h *history) member() NodeID {
	members := h.nodes[0].Sorted()
	if h.IntN(30) == 0 {
		return h.node()
	}
	return members[h.IntN(len(members))].ID
}

// command returns a new command, which is usually accepted.
func (h *history) command() Command {
	by := h.member()
	c := Command{By: by, At: start.Add(time.Duration(len(h.sent))*time.Second + h.clocks[by])}
	model, digest := string("mnop"[h.IntN(4)]), digestOf(h.IntN(3))
	hash := HashSecret(strconv.Itoa(h.IntN(9)))
	token := "t" + strconv.Itoa(h.IntN(5))
	seen := uint64(0)
	if h.IntN(4) == 0 {
		seen = h.nodes[0].Models[CanonicalModel(model)].Version
	}
	switch h.IntN(16) {
	case 0, 1:
		id := fmt.Sprint("n", len(h.sent)) // a removed node never comes back
		c.Join = &Join{ID: NodeID(id), Name: "n" + strings.Repeat("x", h.IntN(2)), Addrs: addrsOf(id)[:h.IntN(2)], TokenID: token, SecretHash: HashSecret(token)}
	case 2:
		c.Remove = &Remove{ID: h.member()}
	case 3, 4:
		c.Drain = &Drain{ID: h.member(), On: h.IntN(2) == 0}
	case 5:
		c.CreateToken = &CreateToken{ID: token, Hash: HashSecret(token), ExpiresAt: c.At.Add(time.Duration(1+h.IntN(90)) * time.Hour), Uses: h.IntN(4)}
	case 6:
		c.RevokeToken = &RevokeToken{ID: token}
	case 7:
		c.Update = &Update{ID: by, Name: ref("u" + strconv.Itoa(h.IntN(3))), Addrs: ref(addrsOf("q")[:h.IntN(2)])}
	case 8, 9, 10:
		c.Place = &Place{Model: model, Digest: &digest, Replicas: ref(Replicas(1 + h.IntN(3))), Seen: seen}
	case 11:
		c.Place = &Place{Model: model, Pin: ref(h.IntN(2) == 0), Also: []NodeID{h.member()}, Labels: &map[string]string{"l": model}}
	case 12, 13:
		c.Forget = &Forget{Model: strings.ToUpper(model), Digest: digest, Kept: h.IntN(3) == 0, Seen: seen}
	case 14:
		c.CreateKey = &CreateKey{Key: Key{User: "u", Role: RoleUser, Kind: SecretKey, Hash: hash, Models: []string{"m*"}}}
	case 15:
		c.RevokeKeys = &RevokeKeys{ID: KeyID(hash)}
	}
	return c
}

func TestAStateFollowsFromAnEarlierOneAlthoughOlderVersionsTookPart(t *testing.T) {
	s, _ := founded(t)
	drain := func(id string) {
		s = must(t, s, Command{ID: id, Since: s.Version, At: start, Drain: &Drain{ID: "a", On: !s.Members["a"].Draining}})
	}
	drain("first")
	drain("") // by an older version
	past := s.Position()
	for i := range maxDone + 1 {
		drain(fmt.Sprint("c", i))
		if !s.Follows(past) {
			t.Fatalf("%+v does not follow %+v", s.Position(), past)
		}
	}
}

func TestTheStateStaysSmallAndBarsEveryRemovedNodeWhateverTheClocksSay(t *testing.T) {
	s, tok := founded(t)
	at := start
	do := func(c Command) error {
		c.ID, c.Since = fmt.Sprint("c", s.Version), s.Version
		next, err := s.Apply(c)
		s = next
		return err
	}
	for i := range maxBarred + 20 {
		at = start.Add(time.Duration(i%48-24) * time.Minute)
		id := fmt.Sprint("n", i)
		if i%50 == 0 {
			var create Command
			tok, create, _ = NewToken(at, 48*time.Hour, 100, s.ClusterID, addrsOf("a"))
			if err := do(create); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(do(joins(id, "n", tok, at)), do(Command{At: at, Remove: &Remove{ID: NodeID(id)}})); err != nil {
			t.Fatal(err)
		}
		if !errors.Is(s.Admit(NodeID(id)), ErrBarred) {
			t.Fatalf("node %d was removed and is not barred: %v", i, s.Admit(NodeID(id)))
		}
	}
	for {
		_, create, _ := NewToken(at, time.Hour, 1, s.ClusterID, addrsOf("a"))
		if err := do(create); errors.Is(err, ErrNotAllowed) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if len(s.Barred) != maxBarred || len(s.Tokens) != maxTokens || len(s.Done) != maxDone {
		t.Errorf("the state remembers %d removed nodes, %d tokens, %d commands", len(s.Barred), len(s.Tokens), len(s.Done))
	}
	at = at.Add(48 * time.Hour) // the tokens have expired and make room
	_, create, _ := NewToken(at, time.Hour, 1, s.ClusterID, addrsOf("a"))
	if err := do(create); err != nil {
		t.Error(err)
	}
}
