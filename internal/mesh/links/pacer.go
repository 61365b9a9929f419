package links

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

const (
	// roundLength is how often transfers let the link drain, to measure the round trip without them. Otherwise they would starve behind
	// another program's queue. Rounds end by the wall clock, so all transfers that share a link pause together.
	roundLength = 10 * time.Second
	// maxPendingPings is the number of pings without a reply at which the writers must wait.
	maxPendingPings = 256
)

// pacer limits the bytes of model transfers that are in flight to one node.
//
// Priorities in this process would not help: the bytes wait in the kernel, in a modem or in a relay, where nothing overtakes them. So the
// pacer keeps those queues short. It sends pings between the bytes, and a reply shows that the bytes before its ping have arrived.
type pacer struct {
	meter *Meter
	id    cluster.NodeID

	// A writer sends how many bytes it has to wants, gets from grants how many it may write, and signals wrote afterwards.
	wants, grants chan int
	wrote         chan struct{}

	window window // how many bytes may be in flight
}

// roundState tracks the bytes and the pings of one round.
type roundState struct {
	conn       net.Conn      // carries the pings
	pending    []pendingPing // oldest first
	sent       int64         // bytes that the writers were granted
	sentAtPing int64         // value of sent at the last ping
	arrived    int64         // bytes that replies have confirmed
	speed      speedometer
}

// pendingPing is a ping that has no reply yet.
type pendingPing struct {
	at       time.Time
	sent     int64 // bytes of this round before the ping
	inFlight int64 // the part of them that had not arrived
}

func (r *roundState) inFlight() int64 { return r.sent - r.arrived }

func (r *roundState) sendPing() error {
	r.pending = append(r.pending, pendingPing{at: time.Now(), sent: r.sent, inFlight: r.inFlight()})
	r.sentAtPing = r.sent
	return writePing(r.conn, 0)
}

// run serves the writers until ctx ends.
func (p *pacer) run(ctx context.Context) {
	var ended, unpacedUntil time.Time
	for {
		var want int
		select {
		case <-ctx.Done():
			return
		case want = <-p.wants:
		}

		// Small responses need no pacing.
		if time.Now().Before(unpacedUntil) || want < minChunk {
			p.grants <- want
			continue
		}

		// A grant of 0 makes the writer ask again, inside the round. After an idle time, the window starts small again.
		p.grants <- 0
		if time.Since(ended) > time.Second {
			p.window = window{newer: firstWindow}
		}

		// If the pings fail, transfers go on without pacing for a while.
		if err := p.round(ctx); err != nil && !mesh.IsTimeout(err) {
			unpacedUntil = time.Now().Add(roundLength)
		}
		ended = time.Now()
	}
}

// round serves the writers until the round is over and all bytes have arrived. Its pings have a new stream, because the path may have
// changed.
func (p *pacer) round(ctx context.Context) error {
	conn, err := p.meter.host.Dial(ctx, p.id, protocol)
	if err != nil {
		return err
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(maxStream))
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()

	replies := make(chan error)
	done := make(chan struct{})
	defer close(done)
	reading.Go(func() { readReplies(conn, replies, done) })

	return p.pace(&roundState{conn: conn}, replies)
}

// pace is the event loop of a round. It grants bytes while the window has room, and sends a ping after each chunk of them.
func (p *pacer) pace(r *roundState, replies <-chan error) error {
	// The first ping measures the round trip of the empty link anew. The writers are held until its reply, or for minQueue at most,
	// so that the first pings of other transfers find the link empty too.
	p.window.base = 0
	err := r.sendPing()
	hold := time.After(minQueue)

	endsAt := time.Now().Truncate(roundLength).Add(roundLength)
	end := time.After(time.Until(endsAt))
	over := false

	for err == nil && (!over || len(r.pending) > 0) {
		wants := p.wants
		windowFull := r.inFlight() >= p.window.size() || len(r.pending) >= maxPendingPings
		if hold != nil || over || windowFull {
			// The writers must wait. Only a reply makes room for them, so a ping has to be under way.
			wants = nil
			if len(r.pending) == 0 {
				err = r.sendPing()
				continue
			}
		}

		var silent <-chan time.Time
		if len(r.pending) > 0 {
			silent = time.After(pingTimeout)
		}

		select {
		case want := <-wants:
			n := min(int64(want), p.window.chunk())
			r.sent += n
			p.grants <- int(n)
		case <-p.wrote:
			if r.sent-r.sentAtPing >= p.window.chunk() {
				err = r.sendPing()
			}
		case err = <-replies:
			if err == nil && len(r.pending) > 0 {
				hold = nil
				p.handleReply(r)
			}
		case <-hold:
			hold = nil
		case <-end:
			// All transfers on a link send their last ping now, so they get their replies together.
			over = true
			err = r.sendPing()
		case <-silent:
			p.window = window{newer: firstWindow}
			return nil
		}
	}
	return err
}

// handleReply takes the reply to the oldest pending ping, and updates the window and the link's bandwidth.
func (p *pacer) handleReply(r *roundState) {
	oldest := r.pending[0]
	r.pending = r.pending[1:]
	r.arrived = oldest.sent

	now := time.Now()
	queued := p.window.addReply(now, now.Sub(oldest.at), oldest.inFlight)
	rate, saturated := r.speed.add(now, r.arrived, queued)
	if rate > 0 {
		p.meter.update(p.id, func(l *link) { l.addTransferRate(rate, saturated) })
	}
}

// readReplies sends nil for each reply to a ping, or an error, until done is closed.
func readReplies(conn net.Conn, to chan<- error, done <-chan struct{}) {
	b := make([]byte, 1)
	for {
		_, err := io.ReadFull(conn, b)
		select {
		case to <- err:
		case <-done:
			return
		}
	}
}

// speedometer measures how fast bytes arrive.
type speedometer struct {
	since   time.Time     // start of the measurement
	last    time.Time     // time of the last reply
	arrived int64         // bytes that had arrived at the start
	queued  time.Duration // how long the link has had a queue since then
}

// add takes the reply to a ping. Every two seconds it returns the bytes a second, and whether they have saturated the link.
// In between it returns 0.
func (s *speedometer) add(now time.Time, arrived int64, queued bool) (rate float64, saturated bool) {
	gap := now.Sub(s.last)
	s.last = now
	if queued {
		s.queued += gap
	}

	// A longer gap means that the transfers have paused. The measurement then starts over without a result.
	if gap < time.Second {
		took := now.Sub(s.since)
		if took < 2*time.Second {
			return 0, false
		}
		rate = float64(arrived-s.arrived) / took.Seconds()
		saturated = s.queued > took*3/4
	}
	*s = speedometer{since: now, last: now, arrived: arrived}
	return rate, saturated
}
