package dialect

import (
	"iter"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// object is a JSON object whose validity is not known yet. Its members are read and checked in one pass, without allocating.
// gjson would take a second pass for that, and a third more time.
type object struct {
	data []byte
	bad  bool // data is not a JSON object; known after a whole loop over the members
}

// members yields the inside of each member's key, still escaped, and its raw value.
func (o *object) members(yield func(key, value []byte) bool) {
	end := -1
	if i := space(o.data, 0); i < len(o.data) && o.data[i] == '{' {
		end = rawjson.Walk(o.data, i, deepest, yield)
	}
	o.bad = end < 0 || space(o.data, end) != len(o.data)
}

// members yields the members of an object that is known to be valid.
func members(data []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		o := object{data: data}
		o.members(yield)
	}
}

// member returns the raw value of the last member with a name, nil if there is none.
func member(object []byte, name string) (value []byte) {
	for key, v := range members(object) {
		if string(key) == name {
			value = v
		}
	}
	return value
}

// elements yields the raw elements of a valid array.
func elements(array []byte) iter.Seq[[]byte] {
	return func(yield func(value []byte) bool) {
		if i := space(array, 0); i < len(array) && array[i] == '[' {
			rawjson.Walk(array, i, deepest, func(_, value []byte) bool { return yield(value) })
		}
	}
}

// space returns the index of the first byte at or after i that is not white space.
func space(data []byte, i int) int { return rawjson.Space(data, i) }

// deepest is how deep values may be nested, as in encoding/json.
const deepest = 10000

// inside returns the inside of a raw JSON string, nil for any other value.
func inside(value []byte) []byte { return rawjson.Value(value).Inside() }

// whole returns the value of a raw JSON number, 0 if it is not a whole number that fits.
func whole(value []byte) int { return rawjson.Value(value).Whole() }

// decimal returns the value of a raw JSON number, 0 for any other value.
func decimal(value []byte) float64 {
	f, isNumber := rawjson.Value(value).Number()
	if !isNumber {
		return 0
	}
	return f
}

func isTrue(value []byte) bool { return rawjson.Value(value).IsTrue() }

// isNull is false for a missing value.
func isNull(value []byte) bool { return len(value) == 4 && value[0] == 'n' }

// empty reports whether a raw value is null, or an empty string, array or object.
func empty(value []byte) bool {
	return isNull(value) || (len(value) == 2 && (value[0] == '"' || value[0] == '[' || value[0] == '{'))
}

// filled reports whether a raw value is an array that is not empty.
func filled(value []byte) bool { return rawjson.Value(value).HasElements() }
