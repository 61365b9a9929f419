package split

import (
	"cmp"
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

// askSpeed returns the ReadSpeed of another node.
func (m *Meter) askSpeed(ctx context.Context, id cluster.NodeID) (speed float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	conn, err := m.host.Dial(ctx, id, meterProtocol)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	if err := binary.Read(conn, binary.BigEndian, &speed); err != nil {
		return 0, cmp.Or(ctx.Err(), err)
	}
	return speed, nil
}

// tellSpeed responds to askSpeed, and closes the stream.
func tellSpeed(conn net.Conn) {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(measureTimeout))
	_ = binary.Write(conn, binary.BigEndian, ReadSpeed()) // without it, the other node assumes what is usual
}

// ReadSpeed estimates how many bytes of weights a second an engine reads now if it computes on this machine's CPU. An engine needs
// all of its weights for each token, so this is what limits it. The measurement takes about 100 ms on all cores, and 64 MB.
func ReadSpeed() float64 {
	const (
		passes = 12 // the fastest one counts: other programs delay some
		share  = .8 // of a loop that only reads; llama.cpp reached .95 with 16 bits a weight, and .75 with 4
	)
	data := make([]uint64, 8<<20) // more than fits into most CPU caches
	for i := 0; i < len(data); i += 512 {
		data[i] = 1 // a page that nobody has written to takes no memory
	}
	cores := runtime.GOMAXPROCS(0)
	part := len(data) / cores
	fastest, end := time.Hour, time.Now().Add(300*time.Millisecond)
	for pass := 0; pass == 0 || (pass < passes && time.Now().Before(end)); pass++ {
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
