package gateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// These sizes go with a budget of 8 MiB.
const (
	tinyBudget  = 8 << 20
	smallBody   = 150 << 10
	largeBody   = 5 << 20
	largestBody = tinyBudget + freeBody
)

// uploads is a gateway with tinyBudget, whose engine keeps each request until it is told to respond.
type uploads struct {
	t              *testing.T
	g              *Gateway
	clients, peers *http.ServeMux
	responses      chan struct{}

	mu      sync.Mutex
	arrived []string // the ids of the requests that have reached the engine
}

// withUploads runs a test, lets the engine respond to all that is left, and checks that nothing stays taken.
func withUploads(t *testing.T, test func(t *testing.T, u *uploads)) {
	synctest.Test(t, func(t *testing.T) {
		u := &uploads{t: t, clients: http.NewServeMux(), peers: http.NewServeMux(), responses: make(chan struct{})}
		nodes := testNodes("a")
		u.g = newGateway(t, inOrder(nodes), nodes, u.serve)
		u.g.bodies.max = tinyBudget
		u.g.deps.Scratch = t.TempDir()
		u.g.Register(u.clients)
		u.g.RegisterPeerRoutes(u.peers)

		test(t, u)
		close(u.responses)
		synctest.Wait()

		b := &u.g.bodies
		files, _ := os.ReadDir(u.g.deps.Scratch)
		for what, taken := range map[string]int{
			"bytes of the budget": int(b.held.Load()),
			"bytes in spools":     int(b.spooled.Load()),
			"bytes on disk":       int(u.g.tempFileBytes.Load()),
			"files":               len(files),
			"locks":               len(b.overdraft) + len(b.small.first) + len(b.large[0].first) + len(b.large[1].first) + len(b.large[2].first),
		} {
			if taken != 0 {
				t.Errorf("got %d %s taken in the end, want none", taken, what)
			}
		}
	})
}

func (u *uploads) serve(_ string, r *http.Request) (*http.Response, error) {
	if text, _ := io.ReadAll(r.Body); string(text) != bodyOfSize(len(text)) {
		u.t.Errorf("the engine got a damaged body of %d bytes", len(text))
	}
	u.mu.Lock()
	u.arrived = append(u.arrived, r.Header.Get("X-Request-Id"))
	u.mu.Unlock()

	<-u.responses
	return respond(200, "{}"), nil
}

func bodyOfSize(size int) string {
	const begin, end = `{"model":"m","input":"`, `"}`
	return begin + strings.Repeat("0123456", size/7)[:size-len(begin+end)] + end
}

// send sends a request, and returns when nothing moves any more. want is the status that it must get in the end, or 0.
func (u *uploads) send(to http.Handler, id string, r *http.Request, want int) {
	r.Header.Set("X-Request-Id", id)
	go func() {
		w := httptest.NewRecorder()
		if to.ServeHTTP(w, r); want != 0 && w.Code != want {
			u.t.Errorf("%s: got status %d and %s, want %d", id, w.Code, w.Body, want)
		}
	}()
	synctest.Wait()
}

func withLength(size int) *http.Request {
	return httptest.NewRequest("POST", "/api/embed", strings.NewReader(bodyOfSize(size)))
}

func withoutLength(size int) *http.Request {
	return chunked("POST", "/api/embed", []byte(bodyOfSize(size)))
}

// respond lets the engine respond to its oldest request.
func (u *uploads) respond() {
	u.responses <- struct{}{}
	synctest.Wait()
}

func (u *uploads) expectArrived(ids ...string) {
	u.t.Helper()
	u.mu.Lock()
	defer u.mu.Unlock()
	if !slices.Equal(u.arrived, ids) {
		u.t.Errorf("the engine got %v, want %v", u.arrived, ids)
	}
}

func TestLargeBodiesWaitTheirTurn(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		ids := []string{"first", "with-length", "without-length", "would-fit"}
		for i, r := range []*http.Request{withoutLength(largeBody), withLength(largeBody), withoutLength(largestBody), withLength(500 << 10)} {
			u.send(u.clients, ids[i], r, 200)
		}

		for i := range ids {
			u.expectArrived(ids[:i+1]...)
			if held, spooled := u.g.bodies.held.Load(), u.g.bodies.spooled.Load(); held > tinyBudget || spooled > tinyBudget/extraShare {
				t.Errorf("got %d bytes in the budget and %d in spools, want both within their limits", held, spooled)
			}
			u.respond()
		}
	})
}

func TestSmallBodiesDoNotWaitForLargeOnes(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		u.send(u.clients, "whole", withLength(largestBody), 200)
		u.send(u.clients, "waits", withLength(largeBody), 200)
		u.send(u.clients, "tiny", withLength(100), 200)
		u.send(u.clients, "small", withLength(smallBody), 200)
		u.send(u.clients, "chunked", withoutLength(smallBody), 200)
		u.expectArrived("whole", "tiny", "small", "chunked")
	})
}

func TestSmallBodiesWaitForEachOther(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		const fit = (tinyBudget + tinyBudget/extraShare) / (smallBody - freeBody)
		for range fit + 2 {
			u.send(u.clients, "small", withLength(smallBody), 200)
		}
		u.expectArrived(slices.Repeat([]string{"small"}, fit)...)
		u.respond()
		u.expectArrived(slices.Repeat([]string{"small"}, fit+1)...)
	})
}

func TestNobodyWaitsForAStalledUpload(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		for _, length := range []int64{unknownLength, largestBody, 1 << 20, smallBody, smallBody} {
			body, client := io.Pipe()
			defer client.CloseWithError(io.ErrUnexpectedEOF)
			r := httptest.NewRequest("POST", "/api/embed", body)
			r.ContentLength = length
			u.send(u.clients, "stalled", r, 400)
			_, _ = client.Write(make([]byte, max(length-1, 100<<10)))
		}

		u.send(u.clients, "whole", withLength(largestBody), 200)
		u.send(u.clients, "small", withLength(smallBody), 200)
		u.expectArrived("whole", "small")
	})
}

func TestAWaitingBodyGivesUpItsPlaceWhenItsRequestEnds(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		u.send(u.clients, "first", withLength(largeBody), 200)
		ctx, leave := context.WithCancel(t.Context())
		u.send(u.clients, "leaves", withoutLength(largeBody).WithContext(ctx), 0)
		late := withLength(largeBody)
		late.Header.Set("X-Deadline", "5s")
		u.send(u.clients, "late", late, 504)
		u.send(u.clients, "fits", withLength(1<<20), 200)

		leave()
		time.Sleep(6 * time.Second)
		u.expectArrived("first", "fits")
	})
}

// The client's request may itself wait for the memory of the other node.
func TestAnotherNodesBodyWaitsOnlyForOtherNodesBodies(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		u.send(u.peers, "fits", withLength(largeBody), 200)
		u.send(u.peers, "overdraws", withLength(largeBody), 200)
		u.send(u.clients, "client", withLength(largeBody), 200)
		u.send(u.peers, "waits", withLength(largeBody), 200)
		u.expectArrived("fits", "overdraws")

		u.respond()
		u.expectArrived("fits", "overdraws", "client")
		u.respond()
		u.expectArrived("fits", "overdraws", "client", "waits")
	})
}

func TestAFullDiskRefusesOnlyBodiesThatNeedIt(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		u.g.deps.View().SelfNode().DiskFree = 1 << 20
		u.send(u.clients, "fits", withLength(largeBody), 200)
		u.send(u.clients, "large", withLength(largeBody), 503)
		u.send(u.clients, "chunked", withoutLength(largeBody), 503)
		u.send(u.clients, "medium", withLength(1<<20), 200)
		u.expectArrived("fits", "medium")
	})
}

func (u *uploads) hasArrived(id string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Contains(u.arrived, id)
}

func TestOverlappingSmallBodiesDoNotStarveTheLargeOnes(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		u.send(u.clients, "agent", withLength(smallBody), 200)
		u.send(u.clients, "huge", withLength(tinyBudget), 200)
		u.send(u.clients, "photo", withLength(500<<10), 200)
		for range 60 {
			u.send(u.clients, "agent", withLength(smallBody), 200)
			time.Sleep(time.Minute)
			u.respond()
		}
		if !u.hasArrived("huge") || !u.hasArrived("photo") {
			t.Errorf("after an hour, huge has arrived: %t, photo: %t, with %d of %d bytes in use",
				u.hasArrived("huge"), u.hasArrived("photo"), u.g.bodies.held.Load(), tinyBudget)
		}
	})
}

func TestAHighPriorityBodyPassesTheBodiesOfAJob(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		for range 10 {
			r := withLength(largeBody)
			r.Header.Set("X-Priority", "low")
			u.send(u.clients, "job", r, 200)
		}
		chat := withLength(500 << 10)
		chat.Header.Set("X-Priority", "high")
		u.send(u.clients, "chat", chat, 200)

		waited := 0
		for ; !u.hasArrived("chat"); waited++ {
			u.respond()
		}
		if waited > 1 {
			t.Errorf("the chat has waited for %d of the job's responses, want at most 1", waited)
		}
	})
}

func TestABodyThatHasWaitedItsTurnHasMemoryForItsAlias(t *testing.T) {
	withUploads(t, func(t *testing.T, u *uploads) {
		// noteAliasThink, decompress and a translation ask for their memory after the body has been admitted.
		newExchange := func() *exchange {
			r := httptest.NewRequest(http.MethodPost, "/api/chat", strings.NewReader(""))
			return &exchange{r: r, ctx: t.Context()}
		}
		const size = 1 << 20
		for range 12 {
			u.send(u.clients, "before", withLength(size), 200)
		}
		x := newExchange()
		defer u.g.bodies.release(x)
		admitted := make(chan error, 1)
		go func() { admitted <- u.g.bodies.await(x, size, "") }()
		for len(admitted) == 0 {
			u.respond()
		}
		if err := u.g.bodies.reserve(x, 2*size, ""); err != nil {
			t.Errorf("got %v after the wait, want no error", err)
		}
	})
}
