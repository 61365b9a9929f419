package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// These limits bound a form's memory, because multipart.Reader allocates many times the size of a part's header.
const (
	maxParts      = 64
	maxPartHeader = 4 << 10
	readAhead     = 4 << 10 // the buffer of multipart.Reader
)

// multipartForm is a multipart body.
type multipartForm struct {
	body     []byte
	boundary string
	fields   []string // the names of its parts
	models   []string // the values of its fields "model"
}

// readForm reads the model's name from a form with a recording or a picture. Engines differ in which of several names they use, so all must
// be the same.
func (d *draft) readForm(r *http.Request, body []byte) error {
	f := &multipartForm{body: body}
	if _, params, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err == nil {
		f.boundary = params["boundary"]
	}
	err := f.read()
	if errors.As(err, new(*refusal)) {
		return err
	}
	if err != nil {
		return badRequest("failed to parse multipart form: " + excerpt(err.Error()))
	}

	names := f.models
	if len(names) > 0 {
		d.Model = names[0]
	}
	differs := func(name string) bool { return name != d.Model }
	if slices.ContainsFunc(r.URL.Query()["model"], differs) {
		return badRequest("the URL and the form specify different models: specify the model only in the form")
	}
	if slices.ContainsFunc(names, differs) {
		return badRequest("the form specifies several models: specify only one")
	}

	d.fields.Model = d.Model
	d.fields.Names = names
	d.form = f
	return nil
}

// read finds the fields and the models.
func (f *multipartForm) read() error {
	if f.boundary == "" {
		return http.ErrNotMultipart
	}

	source := &io.LimitedReader{R: bytes.NewReader(f.body)}
	parts := multipart.NewReader(source, f.boundary)
	for range maxParts + 1 {
		// The source is limited only while a part's header is read.
		source.N = maxPartHeader + readAhead
		part, err := parts.NextPart()
		switch {
		case err != nil && source.N == 0:
			return badRequest(fmt.Sprintf("a part of the form has a header of more than %d bytes", maxPartHeader))
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}

		source.N = int64(len(f.body))
		f.fields = append(f.fields, part.FormName())
		if part.FormName() == "model" && part.FileName() == "" {
			name, err := io.ReadAll(io.LimitReader(part, dialect.MaxName+1))
			if err != nil {
				return err
			}
			if len(name) > dialect.MaxName {
				return badRequest(dialect.ErrLongName.Error())
			}
			f.models = append(f.models, string(name))
		}
		if _, err := io.Copy(io.Discard, part); err != nil {
			return err
		}
	}
	return badRequest(fmt.Sprintf("the form has more than %d parts", maxParts))
}

// withModel returns the body with another value in each field "model". The result refers to the original bytes, so no file is copied.
func (f *multipartForm) withModel(name string) (pieces rawjson.Pieces) {
	delimiter := []byte("--" + f.boundary)
	nextDelimiter := append([]byte("\n"), delimiter...)
	start := bytes.Index(f.body, delimiter)
	if start < 0 {
		return rawjson.Pieces{f.body}
	}

	taken := 0
	for range maxParts {
		length := bytes.Index(f.body[start:], nextDelimiter)
		if length < 0 {
			break
		}

		// A field's value is the last thing in its part.
		part := bytes.TrimSuffix(f.body[start:start+length], []byte("\r"))
		old := f.modelIn(f.body[start : start+length+len(nextDelimiter)])
		if old != "" && bytes.HasSuffix(part, []byte(old)) {
			end := start + len(part)
			pieces = append(pieces, f.body[taken:end-len(old)], []byte(name))
			taken = end
		}
		start += length + len("\n")
	}
	return append(pieces, f.body[taken:])
}

// modelIn returns the value of a part that is a field "model", or "" for another part. The part includes both its delimiters.
func (f *multipartForm) modelIn(part []byte) string {
	if len(part) > maxPartHeader+readAhead+dialect.MaxName {
		return ""
	}

	// With two more dashes, the second delimiter closes a form that has only this part.
	alone := &multipartForm{body: slices.Concat(part, []byte("--")), boundary: f.boundary}
	if alone.read() != nil || len(alone.models) != 1 {
		return ""
	}
	return alone.models[0]
}
