package gateway

import (
	"io"
	"net/http"
	"time"
)

// followUpload tells the attempt about each part of a large body that the engine or its node takes. On a slow link, that can go on for
// minutes, which are neither silence nor work on the prompt.
func (a *attempt) followUpload(out *http.Request) {
	if out.ContentLength <= freeBody {
		return
	}

	out.Body = &uploadedBody{ReadCloser: out.Body, a: a}
	if again := out.GetBody; again != nil {
		out.GetBody = func() (io.ReadCloser, error) {
			body, err := again()
			return &uploadedBody{ReadCloser: body, a: a}, err
		}
	}
}

type uploadedBody struct {
	io.ReadCloser
	a        *attempt
	lastRead time.Time
}

func (b *uploadedBody) Read(p []byte) (int, error) {
	now := time.Now()
	if !b.lastRead.IsZero() {
		b.a.uploading.Add(int64(now.Sub(b.lastRead)))
		b.a.watch.noteUpload()
	}
	b.lastRead = now
	return b.ReadCloser.Read(p)
}
