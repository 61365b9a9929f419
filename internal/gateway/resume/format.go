package resume

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Format checks that a response whose parts come from two engines is the JSON that the request asks for.
type Format struct {
	schema  *jsonschema.Resolved
	checked int // the length of the text when its syntax was last checked
}

// FormatOf returns the Format of a request. It is nil if the request has none, or one that cannot be checked.
func FormatOf(resp Response, facts Facts) *Format {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil || !r.format {
		return nil
	}
	return newFormat(r.schema)
}

// anyJSON is Ollama's format for any JSON object, and anyObject is its schema.
const (
	anyJSON   = `"json"`
	anyObject = `{"type":"object"}`
)

// The limits of a schema that is checked: its bytes, and its values with all references expanded.
const (
	maxSchemaBytes  = 256 << 10
	maxSchemaValues = 2000
)

// newFormat compiles a JSON schema, or anyJSON. It returns nil if the schema is invalid, too large, or cannot be checked completely.
func newFormat(text []byte) *Format {
	if string(text) == anyJSON {
		text = []byte(anyObject)
	}

	var plain any
	var schema jsonschema.Schema
	if len(text) > maxSchemaBytes || json.Unmarshal(text, &plain) != nil || json.Unmarshal(text, &schema) != nil {
		return nil
	}

	root, _ := plain.(map[string]any)
	budget := maxSchemaValues
	if root == nil || !checkable(root, root, &budget) {
		return nil
	}

	// Without a loader, Resolve fetches no remote schemas.
	resolved, err := schema.Resolve(nil)
	if err != nil {
		return nil
	}
	return &Format{schema: resolved}
}

// checkable reports whether the validator enforces all that a part of a schema demands, and comes to an end. The validator would follow a
// cycle of references for ever, so each value uses up one unit of budget, and the result is false when none is left.
func checkable(part any, root map[string]any, budget *int) bool {
	*budget--
	if *budget < 0 {
		return false
	}

	list, _ := part.([]any)
	for _, element := range list {
		if !checkable(element, root, budget) {
			return false
		}
	}

	object, _ := part.(map[string]any)
	for key, value := range object {
		if text, isText := value.(string); isText {
			switch key {
			case "format", "$id", "$dynamicRef":
				return false
			case "$ref":
				value = definition(root, text)
				if value == nil {
					return false
				}
			}
		}
		if !checkable(value, root, budget) {
			return false
		}
	}
	return true
}

// definition returns the target of a reference such as #/$defs/name. It returns nil for any other form, and for one with escapes.
func definition(root map[string]any, ref string) any {
	steps := strings.Split(ref, "/")
	if len(steps) != 3 || steps[0] != "#" || strings.ContainsAny(ref, "~%") {
		return nil
	}

	definitions, _ := root[steps[1]].(map[string]any)
	return definitions[steps[2]]
}

// Allows reports whether a response's text is valid so far. Once it has ended, it must match the schema. Until then, only its syntax is
// checked, and only when its length has doubled since the last check.
func (f *Format) Allows(text []byte, ended bool) bool {
	if ended {
		var value any
		return json.Unmarshal(text, &value) == nil && f.schema.Validate(value) == nil
	}

	if len(text) < 2*f.checked {
		return true
	}
	f.checked = len(text)
	return BeginsJSON(text)
}

// BeginsJSON reports whether a text is a JSON value or the beginning of one.
func BeginsJSON(text []byte) bool {
	err := json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage))
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || json.Valid(text)
}

// schemaIn returns the schema in a response format of the /v1 routes, anyJSON for any object, or nil if it has none.
func schemaIn(format rawjson.Value) []byte {
	for _, schema := range []rawjson.Value{format.Get("json_schema").Get("schema"), format.Get("schema")} {
		if schema.IsObject() {
			return schema
		}
	}
	if format.Get("type").Inside().Is("json_object") {
		return []byte(anyJSON)
	}
	return nil
}
