package control

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// schemas makes JSON Schemas of Go types. It describes each named struct once, so that generated clients get one type for it.
type schemas struct {
	named map[string]*jsonschema.Schema
	err   error // of all types that have no schema
}

func newSchemas() *schemas { return &schemas{named: map[string]*jsonschema.Schema{}} }

// of returns the schema of the JSON that encoding/json writes for a type.
func (s *schemas) of(t reflect.Type) *jsonschema.Schema {
	if special := s.special(t); special != nil {
		return special
	}
	return s.infer(t)
}

// refuseUnknownFields closes the schema of a request's body, as decode does.
func (s *schemas) refuseUnknownFields(t reflect.Type) {
	if named := s.named[schemaNames[t]]; named != nil {
		named.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}
}

// special returns a reference for a named struct, and the schema of a type that has its own form in JSON. For other types it returns nil.
func (s *schemas) special(t reflect.Type) *jsonschema.Schema {
	switch {
	case t.Kind() == reflect.Pointer:
		return nil
	case t == reflect.TypeFor[time.Time]():
		return &jsonschema.Schema{Type: "string", Format: "date-time"}
	case t == reflect.TypeFor[json.RawMessage]():
		return &jsonschema.Schema{Description: "Any JSON value."}
	case t == reflect.TypeFor[cluster.Replicas]():
		return &jsonschema.Schema{Types: []string{"integer", "string"}, Pattern: "^all$", Description: `A number, or "all".`}
	case t == reflect.TypeFor[[]byte]():
		return &jsonschema.Schema{Types: []string{"null", "string"}, ContentEncoding: "base64"}
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &jsonschema.Schema{Type: "string"}
	case t.Kind() == reflect.Struct && t.Name() != "":
		name, listed := schemaNames[t]
		if !listed {
			s.err = errors.Join(s.err, fmt.Errorf("%v has no schema name: add it to schemaNames in package control", t))
		}
		if _, begun := s.named[name]; !begun {
			s.named[name] = nil
			s.named[name] = s.infer(t)
		}
		return &jsonschema.Schema{Ref: "#/components/schemas/" + name}
	}
	return nil
}

// infer lets the library describe a type, with the special schemas for its parts.
func (s *schemas) infer(t reflect.Type) *jsonschema.Schema {
	parts := map[reflect.Type]*jsonschema.Schema{}
	var visit func(reflect.Type)
	visit = func(part reflect.Type) {
		if part != t {
			if parts[part] = s.special(part); parts[part] != nil {
				return
			}
		}
		switch part.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			visit(part.Elem())
		case reflect.Struct:
			for _, f := range reflect.VisibleFields(part) {
				if f.IsExported() && !f.Anonymous && f.Tag.Get("json") != "-" {
					visit(f.Type)
				}
			}
		}
	}
	visit(t)
	if t.Kind() == reflect.Struct {
		for _, f := range reflect.VisibleFields(t) {
			if f.Anonymous { // another field may have this type too, but the library takes no reference for an embedded struct
				delete(parts, f.Type)
			}
		}
	}
	schema, err := jsonschema.ForType(t, &jsonschema.ForOptions{TypeSchemas: parts})
	s.err = errors.Join(s.err, err)
	loosen(schema)
	if err == nil && t.Kind() == reflect.Struct {
		for _, f := range reflect.VisibleFields(t) {
			if tag := strings.Split(f.Tag.Get("json"), ","); slices.Contains(tag[1:], "string") { // the library ignores this option
				schema.Properties[tag[0]] = &jsonschema.Schema{Type: "string"}
			}
		}
	}
	return schema
}

// loosen allows what the library forbids: fields of newer versions, nil maps, and nil pointers to named structs.
func loosen(s *jsonschema.Schema) {
	switch {
	case s == nil:
		return
	case s.Ref != "" && s.Types != nil:
		*s = jsonschema.Schema{AnyOf: []*jsonschema.Schema{{Ref: s.Ref}, {Type: "null"}}}
	case s.AdditionalProperties != nil && s.AdditionalProperties.Not != nil: // a struct
		s.AdditionalProperties = nil
	case s.AdditionalProperties != nil: // a map
		s.Type, s.Types = "", []string{"null", "object"}
	}
	loosen(s.Items)
	loosen(s.AdditionalProperties)
	for _, p := range s.Properties {
		loosen(p)
	}
}
