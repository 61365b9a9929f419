// Package admission decides which peers may use the members' protocols: only the members in the replicated State. Each stream and each
// request is checked. The mesh has already authenticated the peer.
//
// A node that was offline does not know the members that joined meanwhile, and one of them may be the leader. Such a peer is admitted if
// a majority of the voters that this node knows name it as a member, or if the nodes in this node's --join token do. Otherwise no new
// peer is admitted, and the node serves from its own engine.
//
// Start reading at Gate.Admit.
package admission

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// askEvery is the shortest time between two rounds of questions to the voters.
const askEvery = time.Second

// Deps is what a Gate needs.
type Deps struct {
	Log *slog.Logger
	// State returns this node's copy of the replicated State, which may lag.
	State func() *cluster.State
	// ToldAtJoin returns the members that this node was told of when it joined.
	ToldAtJoin func() []cluster.NodeID
	// Agreement returns the voters, and whether they have a quorum.
	Agreement func() (voters []cluster.NodeID, quorum bool)
	// Ask asks nodes who belongs to the cluster. It returns one list of members for each node that responds.
	Ask func(ctx context.Context, nodes []cluster.NodeID) [][]cluster.NodeID
	// AskByToken returns the members that the nodes in the --join token name, if there is a token for this cluster.
	AskByToken func(context.Context) []cluster.NodeID
}

// Gate admits or refuses peers. It is safe for concurrent use.
type Gate struct {
	deps      Deps
	unknown   chan struct{}                           // signals that an unknown peer has connected
	confirmed atomic.Pointer[map[cluster.NodeID]bool] // the members that most of the known voters name
}

// New returns a Gate that admits the members in the replicated State.
func New(deps Deps) *Gate {
	g := &Gate{deps: deps, unknown: make(chan struct{}, 1)}
	g.Reset()
	return g
}

// Admit returns nil if a peer may use the members' protocols. The error's text is sent to the peer, where Refusal parses it.
func (g *Gate) Admit(id cluster.NodeID) error {
	err := g.belongs(id)
	if errors.Is(err, cluster.ErrNotMember) {
		confirmed := *g.confirmed.Load()
		if confirmed[id] {
			return nil
		}

		// The peer is refused for now, but Run asks the voters about it. If the channel is full, Run is about to do so anyway.
		periodic.Wake(g.unknown)
	}

	if errors.Is(err, cluster.ErrBarred) {
		return fmt.Errorf("%s: %v%s%x", cluster.ErrorCode(err), err, incarnationMark, g.deps.State().Incarnation)
	}
	if err != nil {
		return errors.New(cluster.ErrorCode(err) + ": " + err.Error())
	}
	return nil
}

// Reset forgets the members that the voters have confirmed, for a node that has left their cluster.
func (g *Gate) Reset() { g.confirmed.Store(&map[cluster.NodeID]bool{}) }

// incarnationMark precedes the cluster's incarnation, a number that rises with each recovery, in the error for a removed peer.
const incarnationMark = "; incarnation "

// Incarnation returns the cluster's incarnation from the text of another node's Admit error, or 0 if there is none. This is the only way
// in which a node that was removed after a recovery learns of that recovery.
func Incarnation(reason string) (n uint64) {
	_, text, _ := strings.Cut(reason, incarnationMark)
	n, _ = strconv.ParseUint(text, 16, 64)
	return n
}

// belongs returns nil for a member. A newcomer that has no State yet relies on the members that it was told of when it joined.
func (g *Gate) belongs(id cluster.NodeID) error {
	state := g.deps.State()
	if !state.Founded() && slices.Contains(g.deps.ToldAtJoin(), id) {
		return nil
	}
	return state.Admit(id)
}

// Refusal turns the text of another node's Admit error back into an error.
func Refusal(reason string) error {
	code, text, _ := strings.Cut(reason, ": ")
	return cluster.ErrorFromCode(code, text)
}

// Run asks the voters when an unknown peer comes, until ctx ends.
func (g *Gate) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.unknown:
		}

		// With a quorum this node knows the newest State, so the peer is a stranger.
		if _, quorum := g.deps.Agreement(); quorum {
			continue
		}

		g.askWhoBelongs(ctx)
		if !periodic.Sleep(ctx, askEvery) {
			return
		}
	}
}

// askWhoBelongs asks the voters that this node knows, and notes the nodes that most of them name as members.
func (g *Gate) askWhoBelongs(ctx context.Context) {
	voters, _ := g.deps.Agreement()
	if len(voters) == 0 {
		// This node has just joined, and does not know the voters yet.
		voters = g.deps.ToldAtJoin()
	}

	counts := map[cluster.NodeID]int{}
	confirmed := map[cluster.NodeID]bool{}
	for _, members := range g.deps.Ask(ctx, voters) {
		// Each voter counts once for a member, even if it lists that member twice.
		slices.Sort(members)
		for _, id := range slices.Compact(members) {
			counts[id]++
			if counts[id] > len(voters)/2 {
				confirmed[id] = true
			}
		}
	}

	if len(confirmed) == 0 {
		for _, id := range g.deps.AskByToken(ctx) {
			confirmed[id] = true
		}
	}

	g.confirmed.Store(&confirmed)
	if len(confirmed) == 0 {
		g.deps.Log.Warn("an unknown node is trying to connect. It is refused until a majority of the known nodes are online and confirm that it is a member. " +
			"If they are permanently gone, start this node with --join and a join token of the cluster")
	}
}
