package rawjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"unicode"

	"github.com/google/go-cmp/cmp"
)

var seeds = []string{
	`{}`, ` { "a" : 1 , "b" : [ 1, {"a":2} ] , "c":"x" } rest`, `{"b":1,"a":2}`, `{"a":1,"a":2,"A":3}`, `{"\u0061":null,"":{}}`,
	`{"a\"":"\\","b":"\ud83d\ude00 \ud83d \n\/"}`, "{\"\xff\":\"\xc3\"}", `[1,"a",[],{}]`, `"text"`, `-0.5e+3`, `01`, `1.`, `tru`, `nullx`,
	`{"a":1,}`, `{"a" 1}`, `[1,]`, `"\x"`, `"\u12"`, "\"\n\"", ``, `{`, `{"a":1}{"a":2}`,
	`["\\\\", "\\\"]"]`, `[1}`, `1e5e`, `1.5.`, `1e+-5`, `+1`, `-`,
}

// decode reads a text as encoding/json does, with numbers as they are written.
func decode(t *testing.T, text []byte) (v any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return v
}

// build makes of a value what encoding/json would make of it.
func build(t *testing.T, v Value) any {
	switch {
	case v.IsObject():
		object := map[string]any{}
		for key, value := range v.Members {
			object[key.String()] = build(t, value)
		}
		return object
	case v.IsArray():
		list := []any{}
		for element := range v.Elements {
			list = append(list, build(t, element))
		}
		return list
	case v.IsString():
		return v.Inside().String()
	}
	return decode(t, v)
}

func FuzzATextIsReadAsEncodingJSONReadsIt(f *testing.F) {
	for _, seed := range seeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		v, _, err := First(text)
		if errors.Is(err, ErrTooDeep) {
			return
		}
		var want json.RawMessage
		wantErr := json.NewDecoder(bytes.NewReader(text)).Decode(&want)
		if number := bytes.TrimLeft(text, " \t\r\n-"); err != nil && bytes.HasPrefix(number, []byte("0")) {
			return // the decoder takes 01 for two values
		}
		if (err == nil) != (wantErr == nil) || !bytes.Equal(v, want) {
			t.Fatalf("%q: %q, %v; want %q, %v", text, v, err, want, wantErr)
		}
		if err == nil && !cmp.Equal(decode(t, text), build(t, v)) {
			t.Errorf("%q is read as %v", text, build(t, v))
		}
	})
}

func FuzzAnEditChangesNothingElse(f *testing.F) {
	for _, seed := range seeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if v, _, err := First(text); err != nil || !v.IsObject() {
			return
		}
		want := decode(t, text).(map[string]any)
		want["a"], want["new"] = "set", true
		fields := []Field{{"a", Literal(`"set"`)}, {"new", Pieces{[]byte("tr"), []byte("ue")}}}
		pieces := With(text, fields...)
		with, err := io.ReadAll(pieces.Reader())
		if diff := cmp.Diff(want, decode(t, with)); diff != "" || err != nil || len(with) != pieces.Len() {
			t.Errorf("%q became %q: %s", text, with, diff)
		}
		var asStruct struct{ A any }
		if err := json.NewDecoder(bytes.NewReader(with)).Decode(&asStruct); err == nil && asStruct.A != "set" {
			t.Errorf("Ollama would read %v of %q", asStruct.A, with)
		}
		set := Set(append(make([]byte, 0, len(text)+64), text...), fields...)
		if !bytes.Equal(set, with) {
			t.Errorf("in place, %q became %q, want %q", text, set, with)
		}
		for _, name := range []string{"a", "b", "new", "c"} {
			object, _, _ := First(set)
			Blank(object, func(key Escaped) bool { return key.Is(name) })
			if delete(want, name); !cmp.Equal(want, decode(t, set)) {
				t.Errorf("without %s, %q became %q", name, with, set)
			}
		}
	})
}

func TestKeysAreFoldedAsInUnicode(t *testing.T) {
	for r := range rune(unicode.MaxRune + 1) {
		want := r
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			if other >= 'a' && other <= 'z' {
				want = other
			}
		}
		if fold(r) != want {
			t.Errorf("%U is folded to %U, want %U", r, fold(r), want)
		}
	}
}

func TestTheMembersOfATruncatedObjectEndWithTheLastWholeOne(t *testing.T) {
	const text = `{"a": "\"", "b": [{"c": "]"}], "d": true}`
	for size := range len(text) {
		var got string
		for key, value := range Value(text[:size]).Members {
			got += key.String()
			if !json.Valid(value) {
				t.Errorf("%s: got the value %s, want a whole one", text[:size], value)
			}
		}
		if !strings.HasPrefix("abd", got) || (size == len(text)-1 && got != "abd") {
			t.Errorf("%s: got the keys %q, want those of a, b and d that are whole", text[:size], got)
		}
	}
}

func TestNestingEndsAtItsLimit(t *testing.T) {
	for depth, want := range map[int]error{MaxDepth: nil, MaxDepth + 1: ErrTooDeep} {
		if _, _, err := First([]byte(strings.Repeat("[", depth) + strings.Repeat("]", depth))); !errors.Is(err, want) {
			t.Errorf("%d levels: %v, want %v", depth, err, want)
		}
	}
}
