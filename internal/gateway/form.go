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
)

// The limits of a form. Go's reader takes many times the size of a part's header.
const (
	maxParts      = 64
	maxPartHeader = 4 << 10
	readAhead     = 4 << 10 // of Go's reader
)

// readForm reads the model's name from a form with a recording. Engines differ in which of several names they use, so all must
// be the same.
func (req *request) readForm(r *http.Request, body []byte) error {
	names, err := modelsOfForm(r.Header.Get("Content-Type"), body)
	if errors.As(err, new(*refusal)) {
		return err
	}
	if err != nil {
		return badRequest("failed to parse multipart form: " + shown(err.Error(), 200))
	}
	if len(names) > 0 {
		req.Model = names[0]
	}
	differs := func(name string) bool { return name != req.Model }
	if slices.ContainsFunc(r.URL.Query()["model"], differs) {
		return badRequest("the address and the form name different models: name one in the form")
	}
	if slices.ContainsFunc(names, differs) {
		return badRequest("the form names different models: name one")
	}
	req.names = names
	return nil
}

// modelsOfForm returns the values of the form's fields "model".
func modelsOfForm(contentType string, body []byte) (names []string, err error) {
	_, params, err := mime.ParseMediaType(contentType)
	if err != nil || params["boundary"] == "" {
		return nil, http.ErrNotMultipart
	}
	source := &io.LimitedReader{R: bytes.NewReader(body)}
	form := multipart.NewReader(source, params["boundary"])
	for range maxParts + 1 {
		source.N = maxPartHeader + readAhead
		part, err := form.NextPart()
		switch {
		case err != nil && source.N == 0:
			return nil, badRequest(fmt.Sprintf("a part of the form has a header of more than %d bytes", maxPartHeader))
		case errors.Is(err, io.EOF):
			return names, nil
		case err != nil:
			return nil, err
		}
		source.N = int64(len(body))
		if part.FormName() == "model" && part.FileName() == "" {
			name, err := io.ReadAll(io.LimitReader(part, maxName+1))
			if err != nil {
				return nil, err
			}
			if len(name) > maxName {
				return nil, errLongName
			}
			names = append(names, string(name))
		}
		if _, err := io.Copy(io.Discard, part); err != nil {
			return nil, err
		}
	}
	return nil, badRequest(fmt.Sprintf("the form has more than %d parts", maxParts))
}
