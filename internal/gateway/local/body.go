package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// This file rewrites a call so that it asks Ollama for the context window of a plan.

const (
	// maxConverted bounds the body of a request that is converted or counted, in bytes and without its images. No model's context
	// window holds that much.
	maxConverted = 8 << 20
)

var (
	errTooLongToConvert = errors.New("the body is too long to convert")
	errWebSearch        = errors.New("only Ollama's own /v1 runs its web search")
)

// outgoing is a call as it is sent to the engine, with the steps that must come before and after it.
type outgoing struct {
	*http.Request
	surelyFits  bool   // the prompt fits the window even in the worst case
	mustFit     bool   // the prompt is refused, and not truncated, if it is too long
	needsCount  bool   // the route cannot refuse a long prompt, so its tokens are counted first
	needsLoaded bool   // the model must first be loaded under its real name
	manifest    string // the uploaded manifest that the request names as its model, or ""
	// editResponse edits the engine's response into what the client's original request would have got. It may be nil.
	editResponse func(*http.Response) error
}

// outgoing rewrites the call for the plan's window. Ollama's own API has the fields num_ctx and truncate for that. /v1 has neither, so
// there the request names an uploaded copy of the model's manifest that has the window. If the engine does not take such manifests,
// the request is converted to Ollama's own API.
func (v *visit) outgoing(plan window.Plan) (outgoing, error) {
	route := v.Request.Path
	surelyFits := v.checkWorstCase(plan)
	out := outgoing{Request: v.HTTP, surelyFits: surelyFits}
	out.mustFit = !out.surelyFits && v.mustFit(plan)

	unchanged := plan.NumCtx == 0 && !out.mustFit && !v.trimmed
	if unchanged {
		if v.lacksUsage() {
			v.prepareForV1(plan, &out)
		} else if v.prompted {
			// An earlier round has consumed the original body, and the engine would wait for it.
			out.Request = v.request(route, v.Body, plan)
		}
		return out, nil
	}

	if v.isNative() {
		out.Request = v.request(route, inWindow(v.text(), plan, out.mustFit), plan)
		return out, nil
	}

	manifest, staysOnV1 := v.manifestFor(plan)
	if staysOnV1 {
		out.manifest = manifest
		out.needsCount = out.mustFit
		out.needsLoaded = true
		v.prepareForV1(plan, &out)
		return out, nil
	}

	// A converted request loses its web search, which is accepted only if the prompt needs a larger window.
	usualWindow := cmp.Or(v.held.Context, cluster.UsualContext)
	if v.Fields.Has(dialect.WebSearch) && !cluster.Outgrows(v.need.Prompt, v.need.Output, usualWindow) {
		return out, errWebSearch
	}

	call, err := v.convert(native.Convert)
	if err != nil {
		return out, err
	}

	// Ollama's own API checks the length at no cost, so that is asked for even if the prompt surely fits.
	out.mustFit = v.mustFit(plan)
	refuses := out.mustFit || v.engineRefuses()
	body := call.WithImages(inWindow(call.Body, plan, refuses))
	out.Request = v.request(call.Route, body, plan)
	out.editResponse = call.TranslateResponse
	return out, nil
}

// prepareForV1 builds the request for a call that stays on its route of /v1. It also has the response edited, so that the client
// does not see what the node has changed.
func (v *visit) prepareForV1(plan window.Plan, out *outgoing) {
	var fields []rawjson.Field
	var edits []func(string) string
	if out.manifest != "" {
		fields = append(fields, modelField(out.manifest))
		edits = append(edits, renaming(out.manifest, v.Request.Model))
	}
	if v.lacksUsage() {
		fields = append(fields, field("stream_options", `{"include_usage":true}`))
		edits = append(edits, withoutUsage)
	}

	body := v.Body
	if fields != nil {
		body = rawjson.With(v.text(), fields...)
		out.editResponse = editingLines(edits)
	}
	out.Request = v.request(v.Request.Path, body, plan)
}

// text returns the body in one piece.
func (c *Call) text() []byte {
	if len(c.Body) != 1 {
		c.Body = rawjson.Pieces{c.Body.Bytes()}
	}
	return c.Body[0]
}

// object returns the body as JSON. It is known to be valid.
func (c *Call) object() rawjson.Value { return bytes.TrimSpace(c.text()) }

// convert converts the request to Ollama's own API. The result is cached, and its memory stays reserved, until dropConversion.
func (v *visit) convert(converter func(string, []byte, native.Model) (*native.Call, error)) (_ *native.Call, err error) {
	if v.converted != nil {
		return v.converted, nil
	}

	body := v.text()
	size := len(body) - v.Request.ImageBytes
	if size > maxConverted {
		return nil, errTooLongToConvert
	}
	// Converting a request for a summary decodes its images too.
	if v.compacts() {
		size = len(body)
	}

	v.dropConversion()
	v.giveBack, err = v.borrowToConvert(body, size)
	if err != nil {
		return nil, err
	}

	v.converted, err = converter(v.Request.Path, body, v.details().Model)
	return v.converted, err
}

// borrowToConvert borrows from the Budget the memory for decoding size bytes of a body.
func (v *visit) borrowToConvert(body []byte, size int) (giveBack func(), err error) {
	const (
		copies   = 6   // about how often decoding has the text in memory
		perValue = 512 // about how many bytes it takes for each JSON value
	)
	values := bytes.Count(body, []byte("{")) + bytes.Count(body, []byte("[")) + bytes.Count(body, []byte(","))
	return v.Memory.Borrow(int64(copies*max(size, 0) + perValue*values))
}

func (v *visit) dropConversion() {
	if v.giveBack != nil {
		v.giveBack()
	}
	v.converted = nil
	v.giveBack = nil
}

// inWindow returns a body of Ollama's own API with the fields for a window.
func inWindow(body []byte, plan window.Plan, mustFit bool) rawjson.Pieces {
	options := rawjson.Value(bytes.TrimSpace(body)).Get("options")
	fields := optionsField(options, plan.NumCtx)
	if mustFit {
		fields = append(fields, field("truncate", "false"))
	}
	return rawjson.With(body, fields...)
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

// loadRequest returns a request that loads the model as the prompt would.
func (v *visit) loadRequest(plan window.Plan, fields ...rawjson.Field) *http.Request {
	body := bodyFor(v.Request.Model, append(v.runnerFields(), fields...)...)
	return v.request(dialect.GenerateRoute, inWindow(body.Bytes(), plan, false), plan)
}

// request returns the call's HTTP request with another route and body.
func (v *visit) request(route string, body rawjson.Pieces, plan window.Plan) *http.Request {
	r := *v.Request
	u := *v.HTTP.URL
	header := v.HTTP.Header.Clone()

	if plan.NumCtx > 0 {
		r.NumCtx = plan.NumCtx
		r.DefaultContext = false
	}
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
