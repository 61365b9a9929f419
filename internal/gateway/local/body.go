package local

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file builds the requests that are derived from a call.

// maxConverted bounds the body of a request that is converted to Ollama's own API, in bytes. No model's context window holds that much.
const maxConverted = 8 << 20

// borrowToConvert borrows from the Budget the memory for decoding size bytes of a body.
func (v *visit) borrowToConvert(body []byte, size int) (giveBack func(), err error) {
	const (
		copies   = 6   // about how often decoding has the text in memory
		perValue = 512 // about how many bytes it takes for each JSON value
	)
	values := bytes.Count(body, []byte("{")) + bytes.Count(body, []byte("[")) + bytes.Count(body, []byte(","))
	return v.Memory.Borrow(int64(copies*max(size, 0) + perValue*values))
}

// runnerFields returns the call's fields for which Ollama loads the model again if they differ.
func (v *visit) runnerFields() (fields []rawjson.Field) {
	if !v.isNative() {
		return nil
	}
	for _, name := range []string{"options", "shift", "runner"} {
		if value := v.object().Get(name); value != nil {
			fields = append(fields, rawjson.Field{Name: name, Value: rawjson.Pieces{value}})
		}
	}
	return fields
}

// anyTool stands for a request's tools in a load. Ollama gives such a request a larger window at the least, and would load twice otherwise.
var anyTool = field("tools", `[{"type":"function","function":{"name":"tool"}}]`)

// loadRequest returns a request that loads the model as the prompt would.
func (v *visit) loadRequest() *http.Request {
	fields := v.runnerFields()
	if v.keepAlive() > 0 {
		fields = append(fields, field("keep_alive", string(v.object().Get("keep_alive"))))
	}
	if v.Fields.Has(dialect.Tools) {
		return v.request(dialect.ChatRoute, bodyFor(v.Request.Model, append(fields, anyTool)...))
	}
	return v.request(dialect.GenerateRoute, bodyFor(v.Request.Model, fields...))
}

// forRendering returns a body for which the engine only renders the prompt. Only /v1/chat/completions may still truncate it.
func forRendering(body []byte) []byte {
	return rawjson.With(body, field("_debug_render_only", "true"), field("truncate", "false"), field("stream", "false"), field("keep_alive", "null")).Bytes()
}

// request returns the call's HTTP request with another route and body.
func (v *visit) request(route string, body rawjson.Pieces) *http.Request {
	r := *v.Request
	u := *v.HTTP.URL
	header := v.HTTP.Header.Clone()

	if route != r.Path {
		r.Path = route
		u = url.URL{Scheme: u.Scheme, Host: u.Host, Path: route}
		header.Del("Accept")
	}

	return post(cluster.WithRequest(v.ctx, &r), &u, header, body)
}

// post returns a POST request with an uncompressed JSON body. It modifies header.
func post(ctx context.Context, u *url.URL, header http.Header, body rawjson.Pieces) *http.Request {
	for _, key := range []string{"Content-Length", "Content-Encoding", "Expect"} {
		header.Del(key)
	}
	header.Set("Content-Type", "application/json")

	req := &http.Request{
		Method:        http.MethodPost,
		URL:           u,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        header,
		ContentLength: int64(body.Len()),
		Body:          io.NopCloser(body.Reader()),
		GetBody:       func() (io.ReadCloser, error) { return io.NopCloser(body.Reader()), nil },
	}
	return req.WithContext(ctx)
}

func bodyFor(model string, fields ...rawjson.Field) rawjson.Pieces {
	return rawjson.With([]byte(`{"stream":false}`), append(fields, modelField(model))...)
}

func field(name, json string) rawjson.Field {
	return rawjson.Field{Name: name, Value: rawjson.Literal(json)}
}

func modelField(model string) rawjson.Field { return field("model", string(rawjson.Quote(model))) }

// optionsField returns the "options" field with num_ctx set in it. It returns no field if numCtx is 0, or if the options are not an
// object, which the engine refuses anyway.
func optionsField(options rawjson.Value, numCtx int) []rawjson.Field {
	if options.IsNull() {
		options = rawjson.Value("{}")
	}
	if numCtx == 0 || !options.IsObject() {
		return nil
	}

	withNumCtx := rawjson.With(options, field("num_ctx", strconv.Itoa(numCtx)))
	return []rawjson.Field{{Name: "options", Value: withNumCtx}}
}

// keepAliveField returns the "keep_alive" field. A negative duration means for ever, and 0 gives no field.
func keepAliveField(keepAlive time.Duration) []rawjson.Field {
	switch {
	case keepAlive < 0 || keepAlive == residency.Forever:
		return []rawjson.Field{field("keep_alive", "-1")}
	case keepAlive > 0:
		return []rawjson.Field{field("keep_alive", strconv.Quote(max(keepAlive.Round(time.Second), time.Second).String()))}
	}
	return nil
}
