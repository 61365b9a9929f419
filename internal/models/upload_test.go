package models

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestTheEngineGetsTheEndOfAnUploadOnlyIfAllItsBytesWereRight(t *testing.T) {
	for name, c := range map[string]struct {
		faults     registrytest.Faults
		wrongPiece bool // lies in the spool already
		whole      bool
	}{
		"a right blob":                {whole: true},
		"the registry has it wrong":   {faults: registrytest.Faults{Lie: true}},
		"it is right the second time": {wrongPiece: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				data := some(100_000, 3)
				b := g.publish("m", data, some(300, 4)).Blobs[0]
				n := g.start()[0]
				n.spool.Piece = 1000
				if c.wrongPiece {
					p, err := n.spool.Open(b.Digest, b.Size)
					if err := errors.Join(err, p.Fill(0, bytes.NewReader(make([]byte, 1000)))); err != nil {
						t.Fatal(err)
					}
				}
				c.faults.BytesPerSecond = 1000
				g.registry.Set(c.faults)
				var got []byte
				var sentBefore int64 // by the registry, when the engine got the first byte
				engine := roundTrip(func(r *http.Request) (*http.Response, error) {
					got = make([]byte, 1)
					_, _ = r.Body.Read(got) // ReadAll gets the same error
					sentBefore = g.registry.Sent(b.Digest)
					rest, err := io.ReadAll(r.Body)
					got = append(got, rest...)
					if err != nil {
						<-r.Context().Done() // as an engine, which waits for the rest
						return nil, err
					}
					return &http.Response{StatusCode: http.StatusCreated, Body: io.NopCloser(strings.NewReader(""))}, nil
				})
				uploader := &Models{install: install.New(install.Deps{Engine: engine})}
				s, done := n.supplier.Get(b, mustName(t, "m"))
				defer done()
				err := uploader.sendUpload(t.Context(), s, &upload{})
				if (err == nil) != c.whole || (len(got) == len(data)) != c.whole || sentBefore > b.Size/2 {
					t.Errorf("the engine got %d bytes, the first after %d were downloaded: %v", len(got), sentBefore, err)
				}
			})
		})
	}
}
