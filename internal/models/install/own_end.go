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

// Ollama may finish a cancelled pull, and so replace a model. UndoKeep must know whether that can still happen.
//
// So the node does not drop the connection to cancel a pull. It closes only its sending half, which Ollama takes for the same, and reads
// the response to its end. Ollama sends the record "writing manifest" before it replaces the model, and cannot get past that record once
// its response has ended. A response that ends without it therefore proves that the model stays.

// endWithin is how long a cancelled pull may take to end its response. Ollama needs longer only while it verifies a large file.
const endWithin = 2 * time.Second

// streamOwnPull is stream for the engine's own pull of a name. If the pull may still write its manifest, that is noted for UndoKeep.
func (i *Installer) streamOwnPull(ctx context.Context, name manifest.Name, request any, progress func([]byte) error) error {
	requestCtx, release := hangUpAfter(ctx)
	defer release()

	beganWriting := false
	err := i.stream(requestCtx, "/api/pull", request, func(record []byte) error {
		beganWriting = beganWriting || gjson.GetBytes(record, "status").Str == "writing manifest"
		return progress(record)
	})
	if err == nil {
		return nil
	}

	if !cannotWriteManifest(err, beganWriting) {
		i.unendedPulls.Store(cluster.CanonicalModel(name.String()), true)
	}
	return causeOf(ctx, err)
}

// cannotWriteManifest reports whether the way in which a pull's response has ended proves that the pull replaces no model any more.
func cannotWriteManifest(streamErr error, beganWriting bool) bool {
	ollamaReportedFailure := errors.As(streamErr, new(*EngineError))
	wasReadToItsEnd := errors.Is(streamErr, errNoSuccess)
	return ollamaReportedFailure || (wasReadToItsEnd && !beganWriting)
}

// mayHangUp marks a context of hangUpAfter. It tells send that the request's connection must not be used again.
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
