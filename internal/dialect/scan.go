package dialect

import (
	"iter"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// validMembers yields the members of a record, or none unless the whole record is one valid JSON object.
func validMembers(data []byte) iter.Seq2[rawjson.Escaped, rawjson.Value] {
	return func(yield func(rawjson.Escaped, rawjson.Value) bool) {
		if gjson.ValidBytes(data) {
			unchecked(data).Members(yield)
		}
	}
}

// members yields each member's key, without its quotes but still escaped, and its raw value. It stops at the first invalid value, so the
// beginning of a truncated body can be read.
func members(data []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		unchecked(data).Members(func(key rawjson.Escaped, value rawjson.Value) bool {
			return gjson.ValidBytes(value) && yield(key, value)
		})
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
		unchecked(array).Elements(func(value rawjson.Value) bool { return yield(value) })
	}
}

// unchecked returns the data from where its value begins.
func unchecked(data []byte) rawjson.Value { return data[skipSpace(data, 0):] }

// skipSpace returns the index of the first byte at or after i that is not white space.
func skipSpace(data []byte, i int) int { return rawjson.SkipSpace(data, i) }

// escapedText returns what stands between the quotes of a raw JSON string, still escaped. It returns nil for any other value.
func escapedText(value []byte) []byte { return rawjson.Value(value).Inside() }

// intValue returns the value of a raw JSON number, 0 if it is not a whole number that fits.
func intValue(value []byte) int { return rawjson.Value(value).Whole() }

// floatValue returns the value of a raw JSON number, 0 for any other value.
func floatValue(value []byte) float64 {
	f, isNumber := rawjson.Value(value).Number()
	if !isNumber {
		return 0
	}
	return f
}

func isTrue(value []byte) bool { return rawjson.Value(value).IsTrue() }

// isNull reports whether a raw value is null. A missing value is not.
func isNull(value []byte) bool { return len(value) == len("null") && value[0] == 'n' }

// isEmpty reports whether a raw value is null, or an empty string, array or object.
func isEmpty(value []byte) bool {
	if len(value) == len(`""`) {
		return value[0] == '"' || value[0] == '[' || value[0] == '{'
	}
	return isNull(value)
}

// hasElements reports whether a raw value is an array that is not empty.
func hasElements(value []byte) bool { return rawjson.Value(value).HasElements() }
