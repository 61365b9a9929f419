package parity

import "encoding/json"

// schema has only the keywords that every version of Ollama knows.
var schema = object{"type": "object", "required": []string{"path"}, "properties": object{
	"path": object{"type": "string", "description": "A <file>"}, "text": object{"type": "string"},
}}

// fullSchema takes the same arguments. It has every keyword of JSON Schema 2020-12, and those of earlier drafts and OpenAPI that
// clients still send. Its keys are not sorted, so a prompt also shows whether they have kept their order.
var fullSchema = json.RawMessage(`{
	"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "urn:write", "$vocabulary": {"urn:core": true},
	"$dynamicAnchor": "call", "$comment": "a & b", "title": "Write", "description": "Writes a file", "type": "object",
	"properties": {
		"text": {"type": ["string", "null"], "nullable": true, "default": null, "writeOnly": true, "contentEncoding": "base64",
			"contentMediaType": "application/json", "contentSchema": {"type": "object"}},
		"path": {"type": "string", "description": "A <file>", "minLength": 1, "maxLength": 255, "pattern": "^[^\\0]+$",
			"format": "uri-reference", "examples": ["a.txt"]},
		"offset": {"type": "integer", "minimum": 0, "maximum": 9007199254740991, "multipleOf": 8, "readOnly": false},
		"ratio": {"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1.5, "not": {"const": 1}, "deprecated": true},
		"mode": {"$ref": "#/$defs/mode"},
		"next": {"$dynamicRef": "#call"},
		"owner": {"anyOf": [{"type": "string", "minLength": 2}, {"oneOf": [{"const": 0}, {"allOf": [{"minimum": 1000}]}]}]},
		"lines": {"type": "array", "prefixItems": [{"type": "string"}], "items": {"type": "integer", "minimum": 1}, "minItems": 1,
			"maxItems": 9, "uniqueItems": true, "contains": {"const": 1}, "minContains": 1, "maxContains": 2,
			"unevaluatedItems": false, "additionalItems": false},
		"labels": {"type": "object", "patternProperties": {"^x-": {"type": "string"}}, "propertyNames": {"maxLength": 8},
			"minProperties": 1, "maxProperties": 4, "additionalProperties": {"type": "boolean"}}
	},
	"required": ["path"], "additionalProperties": false, "unevaluatedProperties": false,
	"dependentRequired": {"offset": ["mode"]}, "dependentSchemas": {"ratio": {"required": ["text"]}}, "dependencies": {"next": ["mode"]},
	"if": {"required": ["lines"]}, "then": {"required": ["text"]}, "else": true,
	"$defs": {"mode": {"$anchor": "mode", "enum": ["replace", "append"]}}, "definitions": {"unused": {"type": "null"}}
}`)
