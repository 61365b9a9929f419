package split

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"
)

// A node measures the connection to another one before a plan. The other node, which answers, first sends its ReadSpeed. Then the first one sends how many
// bytes it will send, in 4 bytes, and these bytes. The other one answers with a byte, and so on.

const (
	measureTimeout = 5 * time.Second
	roundTrips     = 5
	maxSent        = 1 << 20 // bytes
)

// Measure returns the connection to another node, which answers with Answer, and that node's ReadSpeed. It takes less than a second, and longer on a slow
// connection.
func Measure(ctx context.Context, conn net.Conn) (Link, float64, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	var speed [8]byte
	_, err := io.ReadFull(conn, speed[:])
	exchange := func(size int) time.Duration {
		began := time.Now()
		if err == nil {
			_, err = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(size)), make([]byte, size)...))
		}
		if err == nil {
			_, err = io.ReadFull(conn, make([]byte, 1))
		}
		return time.Since(began)
	}
	exchange(0) // the first one may have to wake something
	var trips []time.Duration
	for range roundTrips {
		trips = append(trips, exchange(0))
	}
	slices.Sort(trips)
	link := Link{RoundTrip: trips[roundTrips/2]}
	for _, size := range []int{maxSent / 16, maxSent} {
		took := exchange(size)
		link.Bandwidth = float64(size) / max(took-link.RoundTrip, time.Microsecond).Seconds()
		if took > 100*time.Millisecond { // more bytes would only take longer
			break
		}
	}
	if err != nil {
		return Link{}, 0, fmt.Errorf("measure connection: %w", cmp.Or(context.Cause(ctx), err))
	}
	return link, math.Float64frombits(binary.BigEndian.Uint64(speed[:])), nil
}

// Answer answers another node's Measure until the other node or ctx ends, and closes the connection.
func Answer(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(2 * measureTimeout))
	_, err := conn.Write(binary.BigEndian.AppendUint64(nil, math.Float64bits(ReadSpeed())))
	for err == nil {
		var size [4]byte
		if _, err = io.ReadFull(conn, size[:]); err != nil {
			return
		}
		if _, err = io.CopyN(io.Discard, conn, int64(min(binary.BigEndian.Uint32(size[:]), maxSent))); err == nil {
			_, err = conn.Write([]byte{0})
		}
	}
}

// ReadSpeed estimates how many bytes of weights a second an engine reads now if it computes on this machine's processor. An engine needs all of its weights for
// each token, so this is what limits it. The measurement takes about 100 ms on all cores, and 64 MB.
func ReadSpeed() float64 {
	const (
		passes = 12 // the fastest one counts: other programs delay some
		share  = .8 // of a loop that only reads; llama.cpp reached .95 with 16 bits a weight, and .75 with 4
	)
	data := make([]uint64, 8<<20) // more than fits into most processors' caches
	for i := 0; i < len(data); i += 512 {
		data[i] = 1 // a page that nobody has written to takes no memory
	}
	cores := runtime.GOMAXPROCS(0)
	part := len(data) / cores
	fastest, end := time.Hour, time.Now().Add(300*time.Millisecond)
	for pass := 0; pass == 0 || pass < passes && time.Now().Before(end); pass++ {
		began := time.Now()
		var reading sync.WaitGroup
		for core := range cores {
			reading.Go(func() { sum(data[core*part : (core+1)*part]) })
		}
		reading.Wait()
		fastest = min(fastest, time.Since(began))
	}
	return share * float64(8*part*cores) / max(fastest, time.Microsecond).Seconds()
}

//go:noinline
func sum(data []uint64) (a, b, c, d uint64) {
	for ; len(data) >= 8; data = data[8:] { // several sums, so that no addition waits for another
		a, b, c, d = a+data[0]+data[4], b+data[1]+data[5], c+data[2]+data[6], d+data[3]+data[7]
	}
	return a, b, c, d
}
