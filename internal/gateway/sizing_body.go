package gateway

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// truncation says whether an Ollama may truncate a prompt that is too long.
type truncation bool

const (
	mayTruncate truncation = true
	mustFit     truncation = false
)

// sized returns the request for a window. A request that needs no change keeps its bytes.
func (s *sizing) sized(ctx context.Context, c window.Choice, policy truncation) (*request, error) {
	switch {
	case c.NumCtx == 0 && c.KeepAlive == 0 && policy == mayTruncate, s.need.Freedom == window.Fixed:
		return s.req, nil
	case dialect.DialectOf(s.req.Path) == dialect.OllamaDialect:
		return s.req.inWindow(c, policy), nil
	}
	if s.call == nil {
		call, err := s.convert(ctx)
		if err != nil {
			return nil, err
		}
		s.call = call
	}
	return s.req.derive(s.call.Route, rawjson.Pieces{s.call.Body}).done().inWindow(c, policy), nil
}

// maxConverted bounds the body of a request that is converted, in bytes and without its images. No model reads as much.
const maxConverted = 8 << 20

var errTooLongToConvert = errors.New("the body is too long to convert")

// convert converts the request to Ollama's own API.
func (s *sizing) convert(ctx context.Context) (*native.Call, error) {
	body := s.req.plainBody()
	if len(body)-s.req.ImageBytes > maxConverted {
		return nil, errTooLongToConvert
	}
	const copies, perValue = 6, 512 // decoding takes about so much
	values := bytes.Count(body, []byte("{")) + bytes.Count(body, []byte("[")) + bytes.Count(body, []byte(","))
	if err := s.memory.take(int64(copies*len(body) + perValue*values)); err != nil {
		return nil, err
	}
	facts, err := s.g.factsOf(ctx, s.x, s.req, s.to)
	if err != nil { // the usual levels of thinking do less harm than a truncation
		facts.Thinks = s.need.Model.Thinks
	}
	return native.Convert(s.req.Path, body, native.Model{Thinks: facts.Thinks, Thinking: facts.Thinking})
}

// answer returns the engine's response to a sized request in the form of the client's route.
func (s *sizing) answer(sized *request, resp *http.Response) (*http.Response, error) {
	if sized.Path == s.req.Path {
		return resp, nil
	}
	if err := s.call.Answer(resp); err != nil {
		_ = resp.Body.Close() // only read from
		return nil, err
	}
	return resp, nil
}

// plainBody returns the engine's body in one piece, and without compression.
func (req *request) plainBody() []byte {
	switch {
	case req.encoding != "":
		return req.text
	case len(req.body) == 1:
		return req.body[0]
	}
	return req.body.Bytes()
}

// inWindow returns a request of Ollama's own API with the fields for a context window.
func (req *request) inWindow(c window.Choice, policy truncation) *request {
	body := req.plainBody()
	has, _ := dialect.ReadRequest(req.Path, body) // it was read before
	var fields []rawjson.Field
	if policy == mustFit {
		fields = append(fields, rawjson.Field{Name: "truncate", Value: rawjson.Literal("false")})
	}
	if c.KeepAlive != 0 && has.Get("keep_alive") == nil {
		fields = append(fields, rawjson.Field{Name: "keep_alive", Value: rawjson.Pieces{rawjson.Quote(c.KeepAlive.String())}})
	}
	options := has.Get("options")
	if options == nil || options.IsNull() {
		options = rawjson.Value("{}")
	}
	if c.NumCtx > 0 && options.IsObject() { // the engine refuses any other value
		numCtx := rawjson.Field{Name: "num_ctx", Value: rawjson.Literal(strconv.Itoa(c.NumCtx))}
		fields = append(fields, rawjson.Field{Name: "options", Value: rawjson.With(options, numCtx)})
	}
	d := req.derive(req.Path, rawjson.With(body, fields...))
	if c.NumCtx > 0 {
		d.NumCtx, d.DefaultContext = c.NumCtx, false
	}
	return d.done()
}
