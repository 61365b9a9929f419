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
	checked int // the length of the last beginning that was checked
}

// FormatOf returns the Format of a request. It is nil if the request has none, or one that cannot be checked.
func FormatOf(a Response, f Facts) *Format {
	r, err := read(a.Path, a.Body, f)
	if err != nil || !r.format {
		return nil
	}
	return newFormat(r.schema)
}

// anyObject is the schema of the format "json".
const anyObject = `{"type":"object"}`

// The limits of a schema that is checked: its bytes, and its values with all references expanded.
const (
	maxSchemaBytes  = 256 << 10
	maxSchemaValues = 2000
)

func newFormat(text []byte) *Format {
	var plain any
	var schema jsonschema.Schema
	if len(text) > maxSchemaBytes || json.Unmarshal(text, &plain) != nil || json.Unmarshal(text, &schema) != nil {
		return nil
	}
	root, _ := plain.(map[string]any)
	if budget := maxSchemaValues; root == nil || !checkable(root, root, &budget) {
		return nil
	}
	resolved, err := schema.Resolve(nil) // without a loader, it fetches nothing
	if err != nil {
		return nil
	}
	return &Format{schema: resolved}
}

// checkable tells whether the validator checks all that a part of a schema demands, and comes to an end. It would follow a circle of
// references for ever.
func checkable(part any, root map[string]any, budget *int) bool {
	if *budget--; *budget < 0 {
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
				if value = definition(root, text); value == nil {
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

// definition returns the target of a reference such as #/$defs/name, nil for any other reference.
func definition(root map[string]any, ref string) any {
	steps := strings.Split(ref, "/")
	if len(steps) != 3 || steps[0] != "#" || strings.ContainsAny(ref, "~%") {
		return nil
	}
	all, _ := root[steps[1]].(map[string]any)
	return all[steps[2]]
}

// Allows tells whether a text is valid. Before its end, only the syntax is checked, each time that the length has doubled.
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

// BeginsJSON tells whether a text is a JSON value or the beginning of one.
func BeginsJSON(text []byte) bool {
	err := json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage))
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || json.Valid(text)
}

// schemaIn returns the schema in a format of the /v1 routes, nil if it has none.
func schemaIn(format rawjson.Value) []byte {
	for _, schema := range []rawjson.Value{format.Get("json_schema").Get("schema"), format.Get("schema")} {
		if schema.IsObject() {
			return schema
		}
	}
	if format.Get("type").Inside().Is("json_object") {
		return []byte(anyObject)
	}
	return nil
}
