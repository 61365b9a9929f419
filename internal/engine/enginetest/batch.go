package enginetest

import (
	"math"
	"sync/atomic"
	"time"
)

// stepTokens is the number of prompt tokens that llama-server processes in one step by default.
const stepTokens = 2048

// batch gives the requests of a server with Config.Contention the timing of llama-server. Prompts
// are processed one after the other, in steps, and each step gives every stream only one token.
type batch struct {
	turn       chan struct{} // a lock that the request holds whose prompt is being processed
	stepEnds   atomic.Pointer[time.Time]
	generating atomic.Int64
}

func newBatch() *batch {
	b := &batch{turn: make(chan struct{}, 1)}
	b.stepEnds.Store(new(time.Time))
	return b
}

// prefill takes the time of processing so many prompt tokens. It returns how many are done, which is
// less if the client has left.
func (ex *exchange) prefill(tokens int) (processed int, err error) {
	rate := ex.pace().Prefill
	if rate == 0 {
		return tokens, nil
	}

	b := ex.server.batch
	step := tokens
	if ex.server.cfg.Contention > 0 {
		select {
		case b.turn <- struct{}{}:
		case <-ex.r.Context().Done():
			return 0, ex.r.Context().Err()
		}
		defer func() {
			b.stepEnds.Store(new(time.Time))
			<-b.turn
		}()
		step = stepTokens
	}

	began := time.Now()
	for processed < tokens {
		processed = min(processed+step, tokens)
		ends := began.Add(time.Duration(float64(processed) / rate * float64(time.Second)))
		b.stepEnds.Store(&ends)
		if err := ex.sleep(time.Until(ends)); err != nil {
			return int(time.Since(began).Seconds() * rate), err
		}
	}
	return processed, nil
}

// tokenGap returns the time until a stream's next token.
func (ex *exchange) tokenGap() time.Duration {
	s := ex.server
	if s.cfg.Contention == 0 {
		return ex.pace().TokenGap
	}

	slowdown := math.Pow(float64(s.batch.generating.Load()), s.cfg.Contention)
	heldUp := max(time.Until(*s.batch.stepEnds.Load()), 0)
	return heldUp + ex.pace().SlowedBy(slowdown).TokenGap
}
