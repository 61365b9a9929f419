package portproxy

import (
	"bytes"
	"io"
	"net/http"
)

// maxReadAhead is how many bytes of a body the proxy keeps, so that it can send them to Ollama after all. A shorter request goes to the node
// in one piece. The rest of a longer one stays with the client until the node has accepted it.
const maxReadAhead = 32 << 10

// requestBody is a body that can be opened again as long as nobody has read past its head.
type requestBody struct {
	head []byte
	rest io.Reader // nil if the head is all
}

// readAhead reads the head of a request's body.
func readAhead(r *http.Request) (requestBody, error) {
	if r.Body == nil {
		return requestBody{}, nil
	}

	// The server closes the body when the response begins, and a Transport may look for its end after that.
	var source io.Reader = r.Body
	if r.ContentLength > 0 {
		source = io.LimitReader(source, r.ContentLength)
	}

	head, err := io.ReadAll(io.LimitReader(source, maxReadAhead))
	if len(head) < maxReadAhead {
		return requestBody{head: head}, err
	}
	return requestBody{head: head, rest: source}, err
}

// open returns the whole body. Unless beforeRest is nil, the reader calls it after the head, and ends with its error.
func (b requestBody) open(beforeRest func() error) io.ReadCloser {
	switch {
	case len(b.head) == 0:
		return http.NoBody
	case b.rest == nil:
		return io.NopCloser(bytes.NewReader(b.head))
	}
	return io.NopCloser(io.MultiReader(bytes.NewReader(b.head), checkpoint(beforeRest), b.rest))
}

// checkpoint is an empty reader that calls a function.
type checkpoint func() error

func (check checkpoint) Read([]byte) (int, error) {
	if check != nil {
		if err := check(); err != nil {
			return 0, err
		}
	}
	return 0, io.EOF
}
