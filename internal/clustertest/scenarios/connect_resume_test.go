package scenarios

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// survives checks that a chat has the same text if a fault comes after two seconds. It returns how long that chat took.
func (l *laptop) survives(body string, fault func()) time.Duration {
	l.t.Helper()
	want := l.streamed("/api/chat", body)
	time.Sleep(2 * time.Minute) // for rate limits
	began := time.Now()
	time.AfterFunc(2*time.Second, fault)
	if got := l.streamed("/api/chat", body); got != want {
		l.t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	return time.Since(began)
}

func TestConnectResumesALongPromptWithoutTruncation(t *testing.T) {
	for name, word := range map[string]string{"usual tokens": "and ", "short tokens": "a "} {
		t.Run(name, func(t *testing.T) {
			withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
				defer l.connect()()
				l.survives(strings.Replace(laptopChat, "hello", strings.Repeat(word, 5000), 1), c.Node("a").Kill)
				if c.Node("a").Engine.Stats().Cancelled == 0 {
					t.Error("the engine with the large window was not lost")
				}
				for _, n := range c.Nodes() {
					if cut := n.Engine.Stats().Truncated; cut > 0 {
						t.Errorf("%s truncated %d prompts", n.Name, cut)
					}
				}
			}, func(s *clustertest.Setup) { s.Engine.Truncates = true }, contextLength(16384), clustertest.Only("b", contextLength(4096)))
		})
	}
}

func TestConnectResumesWithARestrictedKey(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		var limit cluster.Limit
		if err := limit.UnmarshalText([]byte("10/m")); err != nil {
			t.Fatal(err)
		}
		asked := api.KeyRequest{User: "limited", Models: []string{"m"}, Limits: []cluster.Limit{limit}}
		if err := c.Node("a").API().Call(t.Context(), "POST", "/api/v1/keys", asked, &l.key); err != nil {
			t.Fatal(err)
		}
		l.cfg.Key = l.key.Key
		defer l.connect()()
		l.survives(laptopChat, c.Node("a").Kill)
	})
}

func TestConnectResumesAnAliasWithTheFactsOfItsModel(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		want := l.streamed("/api/chat", laptopChat)
		c.Node("c").Stop()
		time.Sleep(time.Minute)
		time.AfterFunc(time.Second, c.Node("c").Start) // with the alias's first choice
		time.AfterFunc(30*time.Second, c.Node("a").Kill)
		if got := l.streamed("/api/chat", strings.Replace(laptopChat, `"m"`, `"best"`, 1)); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}, func(s *clustertest.Setup) {
		s.Config.Schedule.Aliases, s.Engine.TokenGap = map[string][]string{"best": {"big", "m"}}, time.Second
		s.Engine.Models = []enginetest.Model{{Name: "m", BOS: true}}
	}, clustertest.Only("c", clustertest.Models("big")))
}

// roaming is a machine that changes its network, and so its address.
type roaming struct {
	*memnet.Host
	on atomic.Pointer[memnet.Host]
}

func (r *roaming) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return r.on.Load().Dial(ctx, network, addr)
}

func (r *roaming) InterfaceAddrs() ([]net.Addr, error) { return r.on.Load().InterfaceAddrs() }

func TestConnectResumesAfterItsOwnAddressHasChanged(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		cable, wifi, machine := c.Net.AddHost("cable"), c.Net.AddHost("wifi"), &roaming{Host: l.Host}
		machine.on.Store(cable)
		l.cfg.Network = machine
		defer l.connect()()
		defer time.AfterFunc(5*time.Minute, cable.Reset).Stop() // as TCP's keep-alive would
		took := l.survives(laptopChat, func() { machine.on.Swap(wifi).Isolate() })
		if took > 20*time.Second {
			t.Errorf("the response took %v", took)
		}
	})
}

func TestConnectResumesWhenItsNetworkComesBack(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		wifi := c.Net.AddHost("wifi")
		l.cfg.Network = wifi
		defer l.connect()()
		l.survives(laptopChat, func() {
			wifi.Reset() // some systems end their connections when the link goes down
			wifi.Isolate()
			time.AfterFunc(time.Minute, wifi.Rejoin)
		})
	})
}

func TestConnectResumesAnAliasWithTheSameModelAfterALongQueue(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		want := l.streamed("/api/chat", laptopChat)
		c.Node("c").Stop()
		time.Sleep(time.Minute)
		go l.ask("/api/chat", laptopChat) // holds the only slot for a minute
		time.Sleep(time.Second)
		time.AfterFunc(70*time.Second, c.Node("c").Start)
		time.AfterFunc(100*time.Second, c.Node("a").Kill)
		if got := l.streamed("/api/chat", strings.Replace(laptopChat, `"m"`, `"best"`, 1)); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}, func(s *clustertest.Setup) {
		s.Config.Schedule.Aliases, s.Engine.TokenGap = map[string][]string{"best": {"big", "m"}}, time.Second
		s.Engine.Slots, s.Config.Engine.Slots = 1, 1
	}, clustertest.Only("a", clustertest.Models("other")), clustertest.Only("c", clustertest.Models("big")))
}

func TestConnectReportsThatTheRestOfAResponseHadATruncatedPrompt(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		time.AfterFunc(2*time.Second, c.Node("a").Kill)
		got := l.ask("/api/chat", longChat(9000, ""))
		if before, after := got.Header.Get("X-Ollamamax-Cut"), truncationOf(got); before != "" || after != "4096" {
			t.Errorf("X-Ollamamax-Cut is %q at first and %q in the end, want none and 4096", before, after)
		}
	}, func(s *clustertest.Setup) { s.Engine.Truncates = true }, clustertest.Only("a", contextLength(16384)))
}
