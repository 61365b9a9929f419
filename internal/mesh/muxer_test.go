package mesh

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// sleeper is a connection on which nothing arrives until awake is closed.
type sleeper struct {
	net.Conn
	awake chan struct{}
}

func (s sleeper) Read(p []byte) (int, error) {
	<-s.awake
	return s.Conn.Read(p)
}

// A response must not break because the machine swaps or sleeps just while a model is being copied to it.
func TestAConnectionOutlastsAMinuteInWhichThePeerReadsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		awake := make(chan struct{})
		a, err := newMuxer().NewConn(near, false, &network.NullScope{})
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		b, err := newMuxer().NewConn(sleeper{far, awake}, true, &network.NullScope{})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		go func() {
			time.Sleep(50 * time.Second)
			close(awake)
		}()
		s, err := a.OpenStream(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Write([]byte("model")); err != nil {
			t.Fatal(err)
		}
		got, err := b.AcceptStream()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(got, make([]byte, 5)); err != nil {
			t.Error(err)
		}
	})
}
