package dialect

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/rawjson"
)

// tree is a JSON object to write. Its values are of the types in encoder.value. A member whose value is an empty rawjson.Value or a
// nil []tree is left out.
type tree map[string]any

// joined is one JSON string, made of escaped texts.
type joined []rawjson.Escaped

// encode returns the object's text, with its members sorted by name. The text refers to long values instead of copying them.
func (t tree) encode() rawjson.Pieces {
	var e encoder
	e.value(t)
	return append(e.done, e.open)
}

type encoder struct {
	done rawjson.Pieces
	open []byte // the last piece, which still grows
}

// longValue is the length from which a value becomes a piece of its own.
const longValue = 256

func (e *encoder) value(value any) {
	switch v := value.(type) {
	case bool:
		e.open = strconv.AppendBool(e.open, v)
	case int:
		e.open = strconv.AppendInt(e.open, int64(v), 10)
	case string:
		e.open = appendString(e.open, v)
	case rawjson.Value:
		e.raw(v)
	case joined:
		e.open = append(e.open, '"')
		for _, text := range v {
			e.raw(text)
		}
		e.open = append(e.open, '"')
	case []rawjson.Value:
		encodeList(e, v)
	case []joined:
		encodeList(e, v)
	case []tree:
		encodeList(e, v)
	case tree:
		e.object(v)
	default:
		panic(fmt.Sprintf("a tree cannot hold a %T", value)) // no input chooses the type
	}
}

func (e *encoder) object(t tree) {
	e.open = append(e.open, '{')
	comma := ""
	for _, name := range slices.Sorted(maps.Keys(t)) {
		if absent(t[name]) {
			continue
		}
		e.open = append(e.open, comma+`"`+name+`":`...)
		e.value(t[name])
		comma = ","
	}
	e.open = append(e.open, '}')
}

func absent(value any) bool {
	switch v := value.(type) {
	case rawjson.Value:
		return len(v) == 0
	case []tree:
		return v == nil
	}
	return false
}

func encodeList[T any](e *encoder, list []T) {
	e.open = append(e.open, '[')
	for i, element := range list {
		if i > 0 {
			e.open = append(e.open, ',')
		}
		e.value(element)
	}
	e.open = append(e.open, ']')
}

func (e *encoder) raw(text []byte) {
	if len(text) < longValue {
		e.open = append(e.open, text...)
		return
	}
	e.done = append(e.done, slices.Clip(e.open), text)
	e.open = e.open[len(e.open):]
}
