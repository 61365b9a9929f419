package split

import (
	"context"
	"encoding/binary"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A node that accepts a stream of meterProtocol sends its ReadSpeed, in 8 bytes.

const measureTimeout = 5 * time.Second

// fetchSpeed returns the ReadSpeed of another node.
func (m *Meter) fetchSpeed(ctx context.Context, id cluster.NodeID) (speed float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()

	conn, err := m.host.Dial(ctx, id, meterProtocol)
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	// A deadline in the past interrupts the read when ctx ends.
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if err := binary.Read(conn, binary.BigEndian, &speed); err != nil {
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		return 0, err
	}
	return speed, nil
}

// serveSpeed responds to fetchSpeed, and closes the stream.
func serveSpeed(conn net.Conn, speed float64) {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(measureTimeout))
	// If the write fails, the other node assumes a typical speed.
	_ = binary.Write(conn, binary.BigEndian, speed)
}

// ReadSpeed estimates how many bytes of weights a second an engine reads now if it computes on this machine's CPU. An engine needs
// all of its weights for each token, so this is what limits it. The measurement takes about 100 ms on all cores, and 64 MB.
func ReadSpeed() float64 {
	const (
		rounds       = 4
		wordSize     = 8
		wordsPerPage = 512
		// engineShare is an engine's speed relative to a loop that only reads. llama.cpp reached .95 with 16-bit weights, and .75
		// with 4-bit weights.
		engineShare = .8
	)

	// The data is larger than most CPU caches. Each page is written once, because an untouched page takes no memory.
	data := make([]uint64, 8<<20)
	for i := 0; i < len(data); i += wordsPerPage {
		data[i] = 1
	}

	// The fastest round counts, because other programs delay some of them.
	var fastest float64
	for range rounds {
		fastest = max(fastest, perSecond(func() { readOnAllCores(data) }, time.Now))
	}
	return engineShare * fastest * float64(wordSize*len(data))
}

// perSecond repeats some work for a moment, and returns how often it can be done in a second. It cannot time a single run, because
// the clock of Windows may advance only every 16 ms.
func perSecond(work func(), now func() time.Time) float64 {
	const (
		moment  = 25 * time.Millisecond
		maxRuns = 100
	)

	began := now()
	runs := 0
	for runs < maxRuns && now().Sub(began) < moment {
		work()
		runs++
	}
	return float64(runs) / max(now().Sub(began), time.Millisecond).Seconds()
}

func readOnAllCores(data []uint64) {
	cores := runtime.GOMAXPROCS(0)
	part := len(data) / cores

	var reading sync.WaitGroup
	for core := range cores {
		reading.Go(func() { sum(data[core*part : (core+1)*part]) })
	}
	reading.Wait()
}

// sum reads the data as fast as possible. It keeps four sums, so that no addition waits for another.
//
//go:noinline
func sum(data []uint64) (a, b, c, d uint64) {
	for ; len(data) >= 8; data = data[8:] {
		a = a + data[0] + data[4]
		b = b + data[1] + data[5]
		c = c + data[2] + data[6]
		d = d + data[3] + data[7]
	}
	return a, b, c, d
}
