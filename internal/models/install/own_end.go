package install

import (
	"context"
	"errors"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// An Ollama whose client has left may still finish its pull, and replace the model. So the node closes only its own half of the connection,
// which cancels the pull too, and reads the response to its end. Ollama's pull waits until each record is taken for the response. If that
// has ended before the record "writing manifest", no manifest can be written any more.

// endWithin is how long a cancelled pull may take to end its response. Ollama needs longer only while it verifies a large file.
const endWithin = 2 * time.Second

// streamOwnPull is stream for the engine's own pull of a name. It records a pull that may go on after the return.
func (i *Installer) streamOwnPull(ctx context.Context, name manifest.Name, request any, progress func([]byte) error) error {
	lingering, release := hangUpAfter(ctx)
	defer release()

	mayWrite := false
	err := i.stream(lingering, "/api/pull", request, func(record []byte) error {
		mayWrite = mayWrite || gjson.GetBytes(record, "status").Str == "writing manifest"
		return progress(record)
	})
	if err == nil {
		return nil
	}

	hasFailed := errors.As(err, new(*EngineError))
	hasStopped := errors.Is(err, errNoSuccess) && !mayWrite
	if !hasFailed && !hasStopped {
		i.unendedPulls.Store(cluster.CanonicalModel(name.String()), true)
	}
	return causeOf(ctx, err)
}

// mayHangUp marks a context of hangUpAfter.
type mayHangUp struct{}

type halfCloser interface{ CloseWrite() error }

// hangUpAfter returns a context for one request. When ctx ends, the sending half of the request's connection is closed, and the returned
// context ends endWithin later. If that half cannot be closed, it ends at once.
func hangUpAfter(ctx context.Context) (_ context.Context, release func()) {
	var connection atomic.Value
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { connection.Store(info.Conn) }}
	lingering := context.WithValue(context.WithoutCancel(ctx), mayHangUp{}, true)
	lingering, cancel := context.WithCancel(httptrace.WithClientTrace(lingering, trace))

	stop := context.AfterFunc(ctx, func() {
		defer cancel()
		if conn, ok := connection.Load().(halfCloser); ok && conn.CloseWrite() == nil {
			periodic.Sleep(lingering, endWithin)
		}
	})
	return lingering, func() {
		stop()
		cancel()
	}
}
