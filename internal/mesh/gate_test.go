package mesh

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func FuzzReadPreamble(f *testing.F) {
	f.Add(preamble("raft/1"))
	f.Add([]byte{0})
	f.Fuzz(func(t *testing.T, data []byte) {
		protocol, err := readPreamble(bytes.NewReader(data))
		if err == nil && !bytes.HasPrefix(data, preamble(protocol)) {
			t.Errorf("%q became %q", data, protocol)
		}
	})
}

func FuzzParseReply(f *testing.F) {
	for _, reply := range []string{"\x00", "\x01\x02no", "\x02", "\x09"} {
		f.Add([]byte(greeting + reply))
	}
	f.Add([]byte("\x13/multistream/1.0.0\n\x03na\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		for read := 0; ; {
			need, err := parseReply(greeting, data[:read], "b")
			if err != nil || need == 0 || read+need > len(data) {
				return
			}
			read += need
		}
	})
}

func TestEachHandshakeReplyGivesItsError(t *testing.T) {
	refused := new(RefusedError)
	for name, c := range map[string]struct {
		data string
		ok   func(error) bool
	}{
		"admitted":    {greeting + "\x00", func(err error) bool { return err == nil }},
		"refused":     {greeting + "\x01\x02no", func(err error) bool { return errors.As(err, &refused) && refused.Reason == "no" }},
		"no listener": {greeting + "\x02", func(err error) bool { return err == ErrNoListener }},
		"unknown":     {greeting + "\x07", func(err error) bool { return err == ErrForeign }},
		"not ours":    {"\x13/multistream/1.0.0\n\x03na\n", func(err error) bool { return err == ErrForeign }},
	} {
		var err error
		for read, missing := 0, 1; missing > 0 && err == nil; read++ { // a byte at a time
			if read > len(c.data) {
				t.Fatalf("%s: wants more than there is", name)
			}
			missing, err = parseReply(greeting, []byte(c.data)[:read], "b")
		}
		if !c.ok(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTheOpenListenerIsBoundedInAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStreamLimiter(1000, 5, 1)
		passed := 0
		for i := range 3 * maxLimitedPeers { // a stranger with as many ids as it likes
			if _, err := s.acquire(cluster.NodeID(rune(i))); err == nil {
				passed++
			}
		}
		if passed != 20 || len(s.peers) > maxLimitedPeers {
			t.Errorf("%d passed, %d peers kept", passed, len(s.peers))
		}
	})
}

func TestAStrangerMayOpenEightyStreamsAtOnceAndThenTwentyASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := newGate("self", nil, Limits{PendingStrangers: 1}).pendingStrangers
		for _, want := range []int{80, 20, 20} {
			passed := 0
			for range 100 {
				if release, err := limiter.acquire("stranger"); err == nil {
					release()
					passed++
				}
			}
			if passed != want {
				t.Errorf("%d streams passed, want %d", passed, want)
			}
			time.Sleep(time.Second)
		}
	})
}
