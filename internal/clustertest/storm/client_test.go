package storm_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// client sends one request after the other with its own API key, each to any node.
type client struct {
	clientPlan
	index int
	key   api.Key
}

// exchange is a request, and what became of it. It is guarded by storm.mu.
type exchange struct {
	request
	client *client
	entry  *member
	visits []*visit

	began, ended time.Time // ended is zero while it runs
	received
}

// received is what came back over HTTP.
type received struct {
	status int
	body   string
	cutTo  int   // the context window to which a header or trailer says that the prompt was truncated, or 0
	err    error // why the response broke off, or never began
}

var (
	errHungUp     = errors.New("the client hung up")
	errNeverEnded = errors.New("the response had not ended two minutes after the last fault")
)

// startClients gives each client a key, and has it send requests until the storm stops working.
func (s *storm) startClients() {
	for i, p := range s.plan.clients {
		c := &client{clientPlan: p, index: i}
		if err := s.operate(i, http.MethodPost, "/api/v1/keys", api.KeyRequest{User: fmt.Sprint("client", i)}, &c.key); err != nil {
			s.t.Fatal("create a key: ", err)
		}
		s.clients = append(s.clients, c)
		s.users.Go(func() { s.runClient(c) })
	}
}

func (s *storm) runClient(c *client) {
	random := rand.New(rand.NewPCG(s.plan.seed, uint64(100+c.index)))
	priorities := rand.New(rand.NewPCG(s.plan.seed, uint64(200+c.index)))
	var first request
	for n := 0; s.rest(between(random, 0, c.pause)); n++ {
		r := drawRequest(random, s.plan, c.clientPlan, fmt.Sprintf("request-%d-%d", c.index, n))
		if c.growth > 0 {
			if n%8 == 0 { // a saved KV cache only helps while the route and the tools stay the same
				first = r
			}
			first.id, first.patience, first.deadline = r.id, r.patience, r.deadline
			r = first
			r.model, r.turns = plainModel, 3+n*c.growth%30
		}
		r.low = chance(priorities, 30)
		entry, life := s.entry(random.IntN(len(s.members)))
		if entry == nil {
			continue
		}
		x := &exchange{request: r, client: c, entry: entry, began: time.Now()}
		s.mu.Lock()
		s.exchanges[r.id] = x
		s.mu.Unlock()
		got := s.send(life, x)
		s.mu.Lock()
		x.received, x.ended = got, time.Now()
		s.mu.Unlock()
		if got.status != http.StatusOK {
			s.rest(time.Second)
		}
	}
}

// rest waits between two requests. It returns false if there are to be no more.
func (s *storm) rest(d time.Duration) bool {
	select {
	case <-s.working.Done():
	case <-time.After(d):
	}
	return s.working.Err() == nil
}

func (s *storm) send(ctx context.Context, x *exchange) received {
	if x.patience > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, x.patience, errHungUp)
		defer cancel()
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, x.entry.URL()+x.route, strings.NewReader(x.request.body()))
	if err != nil {
		return received{err: err}
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Authorization", "Bearer "+x.client.key.Key)
	r.Header.Set("X-Request-Id", x.id)
	if x.private {
		r.Header.Set("X-Fallback", "no")
	}
	if x.low {
		r.Header.Set("X-Priority", "low")
	}
	if x.deadline > 0 {
		r.Header.Set("X-Deadline", x.deadline.String())
	}
	resp, err := x.entry.HTTP().Do(r)
	if err != nil {
		return received{err: errors.Join(context.Cause(ctx), err)}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		err = errors.Join(context.Cause(ctx), err)
	}

	// After a keep-alive has begun the response, later headers arrive as trailers.
	cutTo, _ := strconv.Atoi(cmp.Or(resp.Header.Get("X-Ollamamax-Cut"), resp.Trailer.Get("X-Ollamamax-Cut")))
	return received{resp.StatusCode, string(body), cutTo, err}
}

// awaitUsers waits for the last requests of the clients and the operator, and aborts those that hang.
func (s *storm) awaitUsers() {
	s.stopWorking()
	abort := time.AfterFunc(2*time.Minute, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, m := range s.members {
			if m.die != nil {
				m.die(errNeverEnded)
			}
		}
	})
	defer abort.Stop()
	s.users.Wait()
}

// read returns what the client understands of what it has received. The error says how that breaks the route's format.
func (r received) read(of request) (response, error) {
	switch {
	case r.status == http.StatusOK && of.stream:
		return readStream(of.route, r.body)
	case r.err != nil:
		return response{}, nil
	case r.status == http.StatusOK:
		return readBody(of.route, r.body)
	}
	return readError(of.route, r.body)
}

func (x *exchange) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v\nsent to %s at %s, ended at %s with status %d (%v); patience %v, deadline %v, private %v, low %v\n",
		x.request, x.entry.name, clock(x.began), clock(x.ended), x.status, x.err, x.patience, x.deadline, x.private, x.low)
	for _, v := range x.visits[:min(len(x.visits), 24)] {
		fmt.Fprintln(&b, " ", v)
	}
	body := x.received.body
	fmt.Fprintf(&b, "the response ends with %q", body[max(0, len(body)-700):])
	return b.String()
}
