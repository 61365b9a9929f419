package resume

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

var errNoObject = errors.New("read body: not a JSON object")

// firstObject returns the JSON object that a body begins with, as a part of the body. Like Ollama it ignores what follows.
func firstObject(body []byte) (rawjson.Value, error) {
	first, _, err := rawjson.First(body)
	if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	if !first.IsObject() {
		return nil, errNoObject
	}
	return first, nil
}

// field returns a member to set in an object, with a value that is written as JSON.
func field(name, value string) rawjson.Field {
	return rawjson.Field{Name: name, Value: rawjson.Literal(value)}
}

func numberField(name string, value int) rawjson.Field { return field(name, strconv.Itoa(value)) }

// naming returns the fields with one more that names the response's model, if the body names another.
func (a Response) naming(fields ...rawjson.Field) []rawjson.Field {
	if a.Model == "" {
		return fields
	}
	return append(fields, field("model", string(rawjson.Quote(a.Model))))
}

// lengthened returns a JSON string with a text at its end.
func lengthened(begun rawjson.Escaped, text string) rawjson.Pieces {
	return rawjson.Pieces{[]byte(`"`), begun, rawjson.Quote(text)[1:]}
}

// count reads a number as engines read a count: 0 for other values, and without its fraction.
func count(v rawjson.Value) int {
	n, _ := v.Number()
	return int(max(-1, min(n, 1<<30)))
}

func isNumber(v rawjson.Value) bool {
	_, is := v.Number()
	return is
}
