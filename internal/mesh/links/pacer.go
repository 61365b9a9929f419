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
	// another program's queue. Rounds end by the wall clock, so all transfers that share a line pause together.
	roundLength = 10 * time.Second
	maxMarks    = 256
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

	window window
}

// mark is a ping that has no reply yet.
type mark struct {
	at     time.Time
	sent   int64 // bytes of this round before the ping
	behind int64 // the part of them that had not arrived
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
		if time.Now().Before(unpacedUntil) || want < minChunk { // small responses need no pings
			p.grants <- want
			continue
		}
		p.grants <- 0 // the writer asks again
		if time.Since(ended) > time.Second {
			p.window = window{newer: firstWindow}
		}
		if err := p.round(ctx); err != nil && !mesh.IsTimeout(err) { // the node may run an older version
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
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	replies, done := make(chan error), make(chan struct{})
	defer close(done)
	reading.Go(func() { readReplies(conn, replies, done) })

	var marks []mark
	var sent, marked, arrived int64
	var speed speedometer
	addMark := func() {
		marks, marked = append(marks, mark{time.Now(), sent, sent - arrived}), sent
		err = writePing(conn, 0)
	}
	p.window.base = 0
	addMark()
	hold := time.After(minQueue) // or until the reply: the first pings of other transfers must find the line empty too
	end, over := time.After(time.Until(time.Now().Truncate(roundLength).Add(roundLength))), false
	for err == nil && (!over || len(marks) > 0) {
		wants := p.wants
		if hold != nil || over || sent-arrived >= p.window.size() || len(marks) >= maxMarks {
			wants = nil
			if len(marks) == 0 {
				addMark()
				continue
			}
		}
		var silent <-chan time.Time
		if len(marks) > 0 {
			silent = time.After(pingTimeout)
		}
		select {
		case want := <-wants:
			n := min(int64(want), p.window.chunk())
			sent += n
			p.grants <- int(n)
		case <-p.wrote:
			if sent-marked >= p.window.chunk() {
				addMark()
			}
		case err = <-replies:
			if err != nil || len(marks) == 0 {
				continue
			}
			m, now := marks[0], time.Now()
			marks, arrived, hold = marks[1:], m.sent, nil
			if rate, filled := speed.add(now, arrived, p.window.addReply(now, now.Sub(m.at), m.behind)); rate > 0 {
				p.meter.update(p.id, func(l *link) { l.addTransferRate(rate, filled) })
			}
		case <-hold:
			hold = nil
		case <-end:
			over = true
			addMark() // the last pings of all transfers on a line get their replies together
		case <-silent:
			p.window = window{newer: firstWindow}
			return nil
		}
	}
	return err
}

// readReplies sends nil for each reply to a ping, or an error, until done is closed.
func readReplies(conn net.Conn, to chan<- error, done <-chan struct{}) {
	for b := make([]byte, 1); ; {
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
	since, last time.Time
	arrived     int64         // at since
	queued      time.Duration // for which the link had a queue
}

// add takes the reply to a ping. Every two seconds it returns the bytes a second, and whether they have filled the link.
func (s *speedometer) add(now time.Time, arrived int64, queued bool) (rate float64, filled bool) {
	gap := now.Sub(s.last)
	s.last = now
	if queued {
		s.queued += gap
	}
	if took := now.Sub(s.since); gap < time.Second { // otherwise the transfers have paused
		if took < 2*time.Second {
			return 0, false
		}
		rate, filled = float64(arrived-s.arrived)/took.Seconds(), s.queued > took*3/4
	}
	*s = speedometer{since: now, last: now, arrived: arrived}
	return rate, filled
}
